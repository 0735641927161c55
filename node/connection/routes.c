// SPDX-License-Identifier: Apache-2.0
// Holds a connection's next publish until the worker's topology is proven current (routes.h).
//
// Input that is read during the wait needs a later barrier. That ends, because a held connection reads only a
// bounded amount ahead.
#include "node/connection/routes.h"
#include "node/base/mem.h"
#include "node/connection/parts.h"
#include "node/session/session.h"

static void on_barrier(struct route_wait *w)
{
    connection_wake(container_of(w, struct connection_wait, wait)->connection);
}

bool connection_prove_routes(struct connection *c)
{
    struct session_service *s = c->session->service;
    const bool has_new_input = c->route_bytes != c->received_bytes;
    assert(has_new_input || c->route_wait);
    const uint64_t barrier = has_new_input ? route_barrier_begin(s) : c->route_wait->barrier;
    c->route_bytes = c->received_bytes;
    if (route_barrier_has_passed(s, barrier)) {
        connection_end_route_wait(c);
        return true;
    }
    if (!c->route_wait) {
        c->route_wait = mem_alloc(sizeof(*c->route_wait));
        c->route_wait->connection = c;
        list_init(&c->route_wait->wait.link);
    }
    c->route_wait->barrier = barrier;
    route_barrier_wait(s, &c->route_wait->wait, on_barrier);
    return false;
}
