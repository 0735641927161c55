// SPDX-License-Identifier: Apache-2.0
#include "node/queue/stream/stream_type.h"
#include "node/queue/stream/stream_session_arguments.h"

static const char *const consumer_arguments[] = {"x-stream-offset", "x-stream-filter",
                                                 "x-stream-match-unfiltered", NULL};

const struct queue_traits stream_traits = {
    .name = "stream",
    .module = "rabbit_stream_queue",
    .default_engine = QUEUE_ENGINE_FOLLOW,
    .level = CLUSTER_LEVEL_THIRD,
    .has_driver = true,
    .delete_flags = QUEUE_DELETE_FLAGS_IGNORED,
    .size_argument = "x-initial-cluster-size",
    .starts_on_all_nodes = true,
    .is_log = true,
    .consumer_arguments = consumer_arguments,
    .check_consumer_arguments = stream_session_arguments_check,
};
