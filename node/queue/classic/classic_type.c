// SPDX-License-Identifier: Apache-2.0
#include "node/queue/classic/classic_type.h"

static const char *const consumer_arguments[] = {"x-priority", NULL};

const struct queue_traits classic_traits = {
    .name = "classic",
    .module = "rabbit_classic_queue",
    .default_engine = QUEUE_ENGINE_SOLO,
    .other_engine = QUEUE_ENGINE_RAFT,
    .level = CLUSTER_LEVEL_THIRD,
    .can_be_temporary = true,
    .delete_flags = QUEUE_DELETE_FLAGS_CHECKED,
    .has_exclusive_consumers = true,
    .has_get_beside_single_active = true,
    .consumer_arguments = consumer_arguments,
};
