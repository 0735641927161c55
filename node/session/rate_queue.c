// SPDX-License-Identifier: Apache-2.0
// The queue of publishers that wait for a rate (rate_queue.h).
#include "node/session/rate_queue.h"
#include "node/base/minmax.h"
#include <assert.h>

void rate_queue_init(struct rate_queue *q)
{
    *q = (struct rate_queue){0};
    pthread_mutex_init(&q->mutex, NULL);
    list_init(&q->queued);
    list_init(&q->deferred);
}

void rate_queue_deinit(struct rate_queue *q)
{
    assert(list_is_empty(&q->queued));
    assert(list_is_empty(&q->deferred));
    pthread_mutex_destroy(&q->mutex);
}

// ---- the buckets ----

static uint64_t wait_for(const struct rate_queue *q, const struct rate_cost *cost, uint64_t now_ns)
{
    int64_t longest = 0;
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        const int64_t wait_ns = rate_wait(&q->buckets[unit], cost->ns[unit], now_ns);
        longest = wait_ns > longest ? wait_ns : longest;
    }
    return (uint64_t)longest;
}

bool rate_queue_is_contended(const struct rate_queue *q, uint64_t now_ns)
{
    static const struct rate_cost RESERVE = {{RATE_CONTENDED_NS, RATE_CONTENDED_NS}};
    if (atomic_load_explicit(&q->shared_queued, memory_order_relaxed) > 0) {
        return true;
    }
    const uint64_t granted_at = atomic_load_explicit(&q->shared_granted_at, memory_order_relaxed);
    return now_ns < granted_at + RATE_CONTENDED_NS && wait_for(q, &RESERVE, now_ns) > 0;
}

int64_t rate_queue_take(struct rate_queue *q, const struct rate_cost *cost, uint64_t now_ns)
{
    int64_t longest = 0;
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        if (cost->ns[unit] > 0) {
            const int64_t wait_ns = rate_take(&q->buckets[unit], cost->ns[unit], now_ns);
            longest = wait_ns > longest ? wait_ns : longest;
        }
    }
    return longest;
}

struct rate_mark rate_queue_mark(const struct rate_queue *q)
{
    struct rate_mark mark;
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        mark.taken_ns[unit] = rate_taken(&q->buckets[unit]);
    }
    return mark;
}

void rate_queue_refund(struct rate_queue *q, const struct rate_cost *cost, const struct rate_mark *mark,
                       uint64_t now_ns)
{
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        rate_refund(&q->buckets[unit], cost->ns[unit], mark->taken_ns[unit], now_ns);
    }
}

bool rate_queue_try(struct rate_queue *q, const struct rate_cost *cost, struct rate_mark *mark,
                    uint64_t now_ns)
{
    if (wait_for(q, cost, now_ns) > 0) {
        return false;
    }
    *mark = rate_queue_mark(q);
    if (rate_queue_take(q, cost, now_ns) > 0) {  // Another worker has been faster.
        rate_queue_refund(q, cost, mark, now_ns);
        return false;
    }
    return true;
}

uint64_t rate_queue_delay_ns(struct rate_queue *q, const struct rate_cost *last, uint64_t now_ns)
{
    uint64_t before_ns = 0;
    pthread_mutex_lock(&q->mutex);
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        const uint64_t all_ns = q->queued_cost.ns[unit];
        before_ns = max_u64(before_ns, all_ns - min_u64(all_ns, last->ns[unit]));
    }
    pthread_mutex_unlock(&q->mutex);
    return before_ns + wait_for(q, last, now_ns);
}

// ---- the waiters ----

static void enqueue(struct rate_queue *q, struct rate_waiter *w)
{
    if (w->has_hung_up && q->is_common_place_taken) {
        w->state = RATE_DEFERRED;
        list_add_tail(&q->deferred, &w->link);
        return;
    }
    q->is_common_place_taken |= w->has_hung_up;
    w->state = RATE_QUEUED;
    list_add_tail(&q->queued, &w->link);
    atomic_fetch_add_explicit(&q->shared_queued, 1, memory_order_relaxed);
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        q->queued_cost.ns[unit] += w->cost.ns[unit];
    }
}

static void dequeue(struct rate_queue *q, struct rate_waiter *w)
{
    assert(w->state == RATE_QUEUED);
    assert(q->is_common_place_taken || list_is_empty(&q->deferred));
    list_remove(&w->link);
    atomic_fetch_sub_explicit(&q->shared_queued, 1, memory_order_relaxed);
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        q->queued_cost.ns[unit] -= w->cost.ns[unit];
    }
    if (w->has_hung_up) {
        q->is_common_place_taken = false;
        struct list *next = list_pop(&q->deferred);
        if (next) {
            enqueue(q, list_entry(next, struct rate_waiter, link));
        }
    }
}

void rate_queue_join(struct rate_queue *q, struct rate_waiter *w)
{
    assert(w->state == RATE_OUTSIDE);
    pthread_mutex_lock(&q->mutex);
    enqueue(q, w);
    pthread_mutex_unlock(&q->mutex);
}

void rate_queue_note_hangup(struct rate_queue *q, struct rate_waiter *w)
{
    pthread_mutex_lock(&q->mutex);
    if (w->state == RATE_QUEUED && !w->has_hung_up) {
        dequeue(q, w);
        w->has_hung_up = true;
        enqueue(q, w);
    }
    pthread_mutex_unlock(&q->mutex);
}

void rate_queue_leave(struct rate_queue *q, struct rate_waiter *w, uint64_t now_ns)
{
    pthread_mutex_lock(&q->mutex);
    assert(w->state != RATE_OUTSIDE);
    if (w->state == RATE_QUEUED) {
        dequeue(q, w);
    } else if (w->state == RATE_GRANTED) {
        rate_queue_refund(q, &w->cost, &w->mark, now_ns);
        q->granted_count--;
    }
    list_remove(&w->link);
    w->state = RATE_OUTSIDE;
    pthread_mutex_unlock(&q->mutex);
}

static uint64_t serve(struct rate_queue *q, uint64_t now_ns)
{
    const uint32_t rivals = atomic_load_explicit(&q->shared_queued, memory_order_relaxed) + q->granted_count;
    while (!list_is_empty(&q->queued)) {
        struct rate_waiter *first = list_entry(q->queued.next, struct rate_waiter, link);
        if (!rate_queue_try(q, &first->cost, &first->mark, now_ns)) {
            return now_ns + wait_for(q, &first->cost, now_ns);
        }
        atomic_store_explicit(&q->shared_granted_at, now_ns, memory_order_relaxed);
        dequeue(q, first);
        first->state = RATE_GRANTED;
        first->rivals = rivals;
        q->granted_count++;
        list_add_tail(first->granted, &first->link);
    }
    return UINT64_MAX;
}

uint64_t rate_queue_poll(struct rate_queue *q, struct list *granted, struct list *collected, uint64_t now_ns)
{
    pthread_mutex_lock(&q->mutex);
    const uint64_t due_at = serve(q, now_ns);
    list_each(item, granted)
    {
        list_entry(item, struct rate_waiter, link)->state = RATE_OUTSIDE;
        q->granted_count--;
    }
    list_splice(collected, granted);
    pthread_mutex_unlock(&q->mutex);
    return due_at;
}
