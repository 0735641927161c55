// SPDX-License-Identifier: Apache-2.0
#include "node/queue/queue_type.h"

// clang-format off
static const char *const arguments[] = {
    "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-dead-letter-strategy", "x-expires",
    "x-max-length", "x-max-length-bytes", "x-max-in-memory-length", "x-max-in-memory-bytes", "x-overflow",
    "x-single-active-consumer", "x-queue-type", "x-quorum-initial-group-size", "x-delivery-limit",
    "x-message-ttl", "x-queue-leader-locator", "x-consumer-disconnected-timeout", "x-consumer-timeout",
    "x-message-group-by", "x-message-group-mode", "x-message-group-concurrency", "x-message-group-max-length",
    "x-delayed-retry-type", "x-delayed-retry-min", "x-delayed-retry-max", "x-delayed-delivery",
    "x-deduplication-window", "x-deduplication-max-ids", "x-consensus-engine",
    "x-delivery-rate", "x-delivery-rate-period", NULL};
// clang-format on
static const char *const consumer_arguments[] = {"x-priority", "x-consumer-timeout", NULL};

const struct queue_traits quorum_traits = {
    .name = "quorum",
    .module = "rabbit_quorum_queue",
    .plural = "quorum queues",
    .apply_to = "quorum_queues",
    .arguments = arguments,
    .has_relaxed_redeclare = true,
    .has_delays = true,
    .default_engine = QUEUE_ENGINE_RAFT,
    .delete_flags = QUEUE_DELETE_FLAGS_REFUSED,
    .size_argument = "x-quorum-initial-group-size",
    .has_delivery_counts = true,
    .consumer_arguments = consumer_arguments,
};
