// SPDX-License-Identifier: Apache-2.0
// Proves that a worker's topology is current before a message is routed (route_barrier.h).
//
// A route that reaches a queue can be stale too: it may lack a second queue, lead to an alternate exchange,
// or name a queue that has been replaced. So every message needs the proof, and not only an unroutable one.
//
// Under steady traffic the node's read lease gives it at once. Otherwise all messages that wait share one
// read barrier, which also obtains the lease. A worker has at most one barrier under way.
//
// A node without a majority cannot get the proof. It goes on with what it knows, so that its classic queues
// stay usable, and keeps asking in the background. So does one whose disk has stalled, after a longer wait.
#include "node/session/route_barrier.h"
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "node/session/service.h"

enum {
    TIMEOUT_MS = 1000,
    // A barrier that is older shows that the worker was frozen, so no failure says anything about the
    // present.
    FROZEN_MS = TIMEOUT_MS + 500,
    TIMEOUTS_MAX =
        8,  // This outlasts an election. The nodes in sight may be unable to elect a leader at all.
};

static void check_invariants(const struct route_barriers *b)
{
    assert(b->passed + b->is_under_way <= b->started);
    assert(b->wanted <= b->started + 1);
    assert(b->is_under_way || b->wanted <= b->passed);
    assert(b->is_under_way || b->state == ROUTES_NEED_PROOF);
}

void route_barrier_attach(struct session_service *s, const struct route_source *source)
{
    s->route_barriers.source = *source;
}

static void start(struct session_service *s)
{
    struct route_barriers *b = &s->route_barriers;
    assert(!b->is_under_way);
    b->is_under_way = true;
    b->started++;
    b->started_at_ns = clock_mono_ns(s->config.clock);
    b->source.start(b->source.ctx, TIMEOUT_MS);
}

static bool was_frozen(const struct session_service *s)
{
    return clock_mono_ns(s->config.clock) - s->route_barriers.started_at_ns > FROZEN_MS * NS_PER_MS;
}

static bool may_route_now(struct session_service *s)
{
    struct route_barriers *b = &s->route_barriers;
    if (!b->source.start || b->source.is_proven_current(b->source.ctx)) {
        b->owed = 0;
        return true;
    }
    if (b->state == ROUTES_NEED_PROOF || was_frozen(s)) {
        return false;
    }
    b->owed = b->started + 1;
    return true;
}

bool route_barrier_is_proven(const struct session_service *s)
{
    return s->route_barriers.owed == 0;
}

bool route_barrier_is_behind(const struct session_service *s)
{
    const struct route_barriers *b = &s->route_barriers;
    return b->state == ROUTES_NO_ANSWER && b->source.is_known_behind(b->source.ctx);
}

uint64_t route_barrier_begin(struct session_service *s)
{
    struct route_barriers *b = &s->route_barriers;
    if (may_route_now(s)) {
        return 0;
    }
    b->wanted = b->started + 1;  // One that is under way may have been answered before the message was sent.
    if (!b->is_under_way) {
        start(s);
    }
    check_invariants(b);
    return b->wanted;
}

bool route_barrier_has_passed(const struct session_service *s, uint64_t barrier)
{
    return barrier <= s->route_barriers.passed;
}

void route_barrier_wait(struct session_service *s, struct route_wait *w, void (*wake)(struct route_wait *w))
{
    assert(s->route_barriers.is_under_way);
    w->wake = wake;
    if (list_is_empty(&w->link)) {
        list_add_tail(&s->route_barriers.waiting, &w->link);
    }
}

static void move(struct route_barriers *b, enum route_state next)
{
    if (next == b->state) {
        return;
    }
    b->state = next;
    if (next == ROUTES_NO_MAJORITY) {
        log_warning(
            "the metadata store has no majority, so messages are routed by the bindings that this node "
            "knows");
    } else if (next == ROUTES_NO_ANSWER) {
        log_warning(
            "the metadata store has not answered for %d s, so messages are routed by the bindings that "
            "this node knows; unroutable ones are refused while another node reports later changes",
            TIMEOUTS_MAX * TIMEOUT_MS / MS_PER_S);
    }
}

static void note_result(struct session_service *s, enum rc rc)
{
    struct route_barriers *b = &s->route_barriers;
    if (rc == RC_OK || was_frozen(s)) {
        b->timeouts = 0;
        move(b, ROUTES_NEED_PROOF);
    } else if (rc == RC_NO_QUORUM) {
        b->timeouts = 0;
        move(b, ROUTES_NO_MAJORITY);
    } else {
        b->timeouts++;
        move(b, b->timeouts < TIMEOUTS_MAX ? ROUTES_NEED_PROOF : ROUTES_NO_ANSWER);
    }
}

static void wake_all(struct route_barriers *b)
{
    struct list woken;
    list_init(&woken);
    list_splice(&woken, &b->waiting);
    for (struct list *item; (item = list_pop(&woken));) {
        struct route_wait *w = list_entry(item, struct route_wait, link);
        w->wake(w);
    }
}

void route_barrier_done(struct session_service *s, enum rc rc)
{
    struct route_barriers *b = &s->route_barriers;
    assert(b->is_under_way);
    const uint64_t passed_before = b->passed;
    b->is_under_way = false;
    note_result(s, rc);
    if (rc == RC_OK) {
        b->passed = b->started;
        b->owed = b->owed > b->passed ? b->owed : 0;
    }
    if (b->wanted > b->passed && may_route_now(s)) {
        b->started = max_u64(b->started, b->wanted);
        b->passed = b->started;
    }
    if (b->wanted > b->passed || b->state != ROUTES_NEED_PROOF) {
        start(s);
    }
    check_invariants(b);
    if (b->passed > passed_before) {
        wake_all(b);
    }
}
