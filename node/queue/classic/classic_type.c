// SPDX-License-Identifier: Apache-2.0
#include "node/base/feature.h"
#include "node/queue/queue_settings.h"
#include "node/queue/queue_type.h"

// The order in which RabbitMQ compares its arguments. A new one needs only its row in policy_keys.c.
// clang-format off
static const char *const arguments[] = {
    "x-expires", "x-message-ttl", "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-max-length",
    "x-max-length-bytes", "x-max-priority", "x-overflow", "x-queue-mode", "x-queue-version",
    "x-single-active-consumer", "x-queue-type", "x-queue-master-locator", "x-queue-leader-locator", NULL};
// clang-format on
static const char *const consumer_arguments[] = {"x-priority", NULL};

static void adjust_settings(struct queue_settings *settings)
{
    settings->is_classic = true;
}

const struct queue_traits classic_traits = {
    .name = "classic",
    .module = "rabbit_classic_queue",
    .plural = "classic queues",
    .apply_to = "classic_queues",
    .arguments = arguments,
    .adjust_settings = adjust_settings,
    .has_delays = true,
    .default_engine = QUEUE_ENGINE_SOLO,
    .other_engine = QUEUE_ENGINE_RAFT,
    .can_be_temporary = true,
    .has_shared_prefetch = true,
    .has_get_beside_single_active = true,
    .consumer_arguments = consumer_arguments,
};
