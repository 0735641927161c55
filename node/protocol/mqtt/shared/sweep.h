// SPDX-License-Identifier: Apache-2.0
// Finding the queues of shared subscriptions that have outlasted their last member.
// Owner thread: the worker's. Only the first worker of a node has anything to do.
#pragma once
#include <stdint.h>

struct mqtt_service;

// It begins zeroed.
struct mqtt_sweep {
    uint64_t at_ns;              // When the next one is due, or 0 while there is no shared subscription.
    struct broker_walk *walk;    // NULL between two sweeps.
    struct broker_vhost *vhost;  // The one that the walk is in.
};

void mqtt_sweep_turn(struct mqtt_service *s);
uint64_t mqtt_sweep_next(const struct mqtt_service *s);
