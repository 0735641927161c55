// SPDX-License-Identifier: Apache-2.0
// A queue type with its own driver: what a channel publishes comes back to that channel, and to no other.
#include "node/base/feature.h"
#include "node/queue/queue_type.h"

static const char *const arguments[] = {"x-queue-type", NULL};
static const char *const consumer_arguments[] = {NULL};

const struct queue_traits echo_traits = {
    .name = "echo",
    .module = "warren_echo_queue",
    .plural = "echo queues",
    .feature = FEATURE_NONE,  // A real type has a feature of its own.
    .has_driver = true,
    .apply_to = "echo_queues",
    .arguments = arguments,
    .default_engine = QUEUE_ENGINE_SOLO,
    .consumer_arguments = consumer_arguments,
};
