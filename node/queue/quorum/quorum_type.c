// SPDX-License-Identifier: Apache-2.0
#include "node/queue/quorum/quorum_type.h"

static const char *const consumer_arguments[] = {"x-priority", "x-consumer-timeout", NULL};

const struct queue_traits quorum_traits = {
    .name = "quorum",
    .module = "rabbit_quorum_queue",
    .default_engine = QUEUE_ENGINE_RAFT,
    .level = CLUSTER_LEVEL_FIRST,
    .delete_flags = QUEUE_DELETE_FLAGS_REFUSED,
    .size_argument = "x-quorum-initial-group-size",
    .has_delivery_counts = true,
    .consumer_arguments = consumer_arguments,
};
