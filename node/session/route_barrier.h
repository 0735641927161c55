// SPDX-License-Identifier: Apache-2.0
// Keeps a message from being routed by a stale copy of the topology (docs/start/guarantees.md).
//
// Whoever has received a message calls route_barrier_begin, and routes the message once that barrier has
// passed. The worker then knows every change that any node had acknowledged before the call. One call covers
// everything that was received before it.
//
// Thread: the worker's.
#pragma once
#include "node/base/list.h"
#include "node/base/rc.h"
#include <stdbool.h>
#include <stdint.h>

struct session_service;

// Returns the number of the barrier to wait for. It is 0, which has always passed, if there is no need to
// wait.
uint64_t route_barrier_begin(struct session_service *s);
bool route_barrier_has_passed(const struct session_service *s, uint64_t barrier);
// Messages pass without a proof although another node is known to be ahead. None may count as unroutable
// then.
bool route_barrier_is_behind(const struct session_service *s);
// False if something has passed without a proof, and no later proof covers it.
bool route_barrier_is_proven(const struct session_service *s);

// The owner initialises `link`, and removes it from its list to stop waiting.
struct route_wait {
    struct list link;
    void (*wake)(struct route_wait *w);
};
// Has `wake` called once, when the next barrier passes. That may be an earlier one than the owner needs. It
// does nothing if `w` is waiting already.
void route_barrier_wait(struct session_service *s, struct route_wait *w, void (*wake)(struct route_wait *w));

// ---- for the owner of the service ----

// The worker's access to the metadata store. Without one, the topology always counts as current.
struct route_source {
    bool (*is_proven_current)(void *ctx);  // As metastore_is_proven_current.
    bool (*is_known_behind)(void *ctx);    // Some node has reported a commit that this worker has not seen.
    // Starts a read barrier that also asks for a lease. It ends with a later call of route_barrier_done.
    void (*start)(void *ctx, uint32_t timeout_ms);
    void *ctx;
};
void route_barrier_attach(struct session_service *s, const struct route_source *source);
void route_barrier_done(struct session_service *s, enum rc rc);

// ---- for the service ----

enum route_state {
    ROUTES_NEED_PROOF,
    ROUTES_NO_MAJORITY,  // Messages are routed by what this node knows.
    ROUTES_NO_ANSWER,    // Likewise, but see route_barrier_is_behind.
};

struct route_barriers {
    struct route_source source;
    enum route_state state;
    bool is_under_way;                 // The barrier with the number `started` has not ended.
    uint32_t timeouts;                 // Barriers in a row that have failed although a majority was in sight.
    uint64_t wanted, started, passed;  // The highest numbers of their kind.
    uint64_t owed;  // Unless 0, the first barrier whose success covers what has passed without a proof.
    uint64_t started_at_ns;
    struct list waiting;  // route_wait.link
};
