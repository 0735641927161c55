// SPDX-License-Identifier: Apache-2.0
// The publishers of one node that wait for the rates of a vhost or a user, in the order in which they asked.
//
// A publisher pays only when it reaches the front, so those behind it move up if it leaves. Whichever worker
// polls the queue pays for all that are due, and their own workers collect them. Publishers whose clients
// have hung up share one place, so that any number of them delays a connected client by one turn.
//
// Thread: any. The mutex is taken only by publishers that are at their rate. Atomic accesses are relaxed.
#pragma once
#include "node/base/list.h"
#include "node/session/rate.h"
#include <pthread.h>

struct rate_cost {
    uint64_t ns[RATE_UNITS];  // As rate_cost_ns gives them, and 0 for a unit without a rate.
};

enum rate_waiter_state {
    RATE_OUTSIDE,
    RATE_DEFERRED,  // Its client has hung up, and another such waiter has their common place.
    RATE_QUEUED,
    RATE_GRANTED,  // It has been paid for, and its worker has not collected it yet.
};

// The queue's mutex guards a waiter from rate_queue_join until it has left or has been collected.
struct rate_waiter {
    struct list link;
    enum rate_waiter_state state;
    struct list *granted;  // Its worker's list for this queue, which the mutex guards too.
    struct rate_cost cost;
    struct rate_mark mark;  // From before it was paid for.
    bool has_hung_up;
    uint32_t rivals;  // How many were queued or not yet collected when it was granted, including itself.
};

struct rate_queue {
    struct rate_bucket buckets[RATE_UNITS];
    _Atomic uint32_t shared_queued;      // The length of `queued`.
    _Atomic uint64_t shared_granted_at;  // When a publisher that had to wait was last granted.
    pthread_mutex_t mutex;               // It guards the rest.
    struct list queued, deferred;
    struct rate_cost queued_cost;  // The sum over `queued`.
    bool is_common_place_taken;
    uint32_t granted_count;  // Of the waiters that their workers have not collected yet.
};

// At a high rate the buckets gain many messages between two polls, and the first publisher to run would take
// them all. So buckets that hold less than this are contended for as long after somebody has waited.
enum { RATE_CONTENDED_NS = 20 * 1000 * 1000 };

void rate_queue_init(struct rate_queue *q);
void rate_queue_deinit(struct rate_queue *q);

// Whether a publisher has to queue even if the buckets could pay for it.
bool rate_queue_is_contended(const struct rate_queue *q, uint64_t now_ns);
struct rate_mark rate_queue_mark(const struct rate_queue *q);
// Takes the cost out of turn, and sets `mark` for its refund. Returns false, and takes nothing, if the
// buckets do not have it.
bool rate_queue_try(struct rate_queue *q, const struct rate_cost *cost, struct rate_mark *mark,
                    uint64_t now_ns);
// Takes the cost in any case. Returns the time until the buckets would have had it, as rate_take does.
int64_t rate_queue_take(struct rate_queue *q, const struct rate_cost *cost, uint64_t now_ns);
void rate_queue_refund(struct rate_queue *q, const struct rate_cost *cost, const struct rate_mark *mark,
                       uint64_t now_ns);
// About how long it takes until everybody who waits now has been served. `last` is the cost of the last one.
uint64_t rate_queue_delay_ns(struct rate_queue *q, const struct rate_cost *last, uint64_t now_ns);

// The caller has set `granted`, `cost` and `has_hung_up`.
void rate_queue_join(struct rate_queue *q, struct rate_waiter *w);
void rate_queue_note_hangup(struct rate_queue *q, struct rate_waiter *w);
// If it has been paid for meanwhile, the cost is given back.
void rate_queue_leave(struct rate_queue *q, struct rate_waiter *w, uint64_t now_ns);
// Serves the queue, and moves the waiters of `granted` to `collected`. Returns when the next one is due, or
// UINT64_MAX. A refund or a waiter that leaves can make that earlier.
uint64_t rate_queue_poll(struct rate_queue *q, struct list *granted, struct list *collected, uint64_t now_ns);
