// SPDX-License-Identifier: Apache-2.0
// The requests with which workload_reads.c changes a route. Each function appends frames that get one answer.
// After the change, a message with the key `name` must reach the queue `name`.
#pragma once
#include "node/base/buf.h"

// Where the message goes before the change.
enum former_route {
    FORMERLY_NOWHERE,
    FORMERLY_ANOTHER_QUEUE,
    FORMERLY_ALTERNATE_EXCHANGE,
    FORMERLY_REPLACED_QUEUE,  // One of the same name, through the default exchange.
    FORMER_ROUTES
};

struct route_change {
    enum former_route former;
    const char *name, *queue_type;
    uint16_t channel;
};

struct span route_change_exchange(const struct route_change *c);
void route_change_put_before(const struct route_change *c, struct buf *out);
void route_change_put(const struct route_change *c, struct buf *out);
