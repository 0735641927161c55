// SPDX-License-Identifier: Apache-2.0
// Keeps clients from hanging on a node with a stopped worker (docs/reference/clustering.md, "A slow node").
// Owner thread: the main one, because any worker may be the one that stops.
#pragma once
#include "node/net/socket_owners.h"
#include <stdatomic.h>

struct node;

enum {
    WATCHDOG_PERIOD_S = 1,
    WATCHDOG_CHECKS = 10,  // A worker may miss so many. A silent node has as long before it counts as down.
};

// The atomic fields are gauges, so their order is relaxed.
struct watchdog {
    struct socket_owners sockets;
    uint64_t check_at_ns;
    _Atomic bool shared_has_substitutes;  // A majority of the nodes can take the clients. Worker 0 writes it.
};

void watchdog_check(struct node *n);                  // At least once in each period.
bool watchdog_refuses_clients(const struct node *n);  // Any thread.
