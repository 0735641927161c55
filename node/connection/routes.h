// SPDX-License-Identifier: Apache-2.0
// Holds a connection's next publish until the worker's topology is proven current (route_barrier.h).
//
// Thread: the worker's.
#pragma once
#include "node/connection/connection.h"

bool connection_prove_routes(struct connection *c);  // For connection_may_route only.

// A protocol asks this before it routes a message. If the answer is false, the frame must be offered again,
// and the connection is woken for that. One proof covers all the input that has been read.
static inline bool connection_may_route(struct connection *c)
{
    return (c->route_bytes == c->received_bytes && !c->route_wait) || connection_prove_routes(c);
}
