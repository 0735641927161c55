// SPDX-License-Identifier: Apache-2.0
// A queue type on the shared state machine: a replicated queue that keeps only its newest ready message.
#include "node/base/feature.h"
#include "node/queue/queue_settings.h"
#include "node/queue/queue_type.h"

static const char *const arguments[] = {"x-queue-type", "x-message-ttl", "x-initial-cluster-size", NULL};
static const char *const consumer_arguments[] = {NULL};

static void adjust_settings(struct queue_settings *settings)
{
    settings->max_length = 1;
}

const struct queue_traits latest_traits = {
    .name = "latest",
    .module = "warren_latest_queue",
    .plural = "latest queues",
    .feature = FEATURE_NONE,  // A real type has a feature of its own.
    .apply_to = "latest_queues",
    .arguments = arguments,
    .adjust_settings = adjust_settings,
    .default_engine = QUEUE_ENGINE_RAFT,
    .size_argument = "x-initial-cluster-size",
    .consumer_arguments = consumer_arguments,
};
