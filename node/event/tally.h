// SPDX-License-Identifier: Apache-2.0
// Counts what was sent and what was dropped. Any thread; the atomics are relaxed, since they only inform.
#pragma once
#include "node/base/env.h"
#include "node/event/events.h"
#include <stdatomic.h>

struct tally {
    _Atomic uint64_t shared_sent, shared_dropped;
    _Atomic(const char *) shared_error;
    _Atomic int64_t shared_error_at_ms;
    struct tally *total;  // Counts the same. May be NULL.
};

static inline void tally_sent(struct tally *t, uint64_t count)
{
    for (; t; t = t->total) {
        atomic_fetch_add_explicit(&t->shared_sent, count, memory_order_relaxed);
    }
}

// `why` is static text.
static inline void tally_dropped(struct tally *t, const struct clock *clock, uint64_t count, const char *why)
{
    for (; t && count > 0; t = t->total) {
        atomic_fetch_add_explicit(&t->shared_dropped, count, memory_order_relaxed);
        atomic_store_explicit(&t->shared_error_at_ms, clock_wall_ms(clock), memory_order_relaxed);
        atomic_store_explicit(&t->shared_error, why, memory_order_relaxed);
    }
}

static inline struct event_counts tally_read(const struct tally *t)
{
    return (struct event_counts){atomic_load_explicit(&t->shared_sent, memory_order_relaxed),
                                 atomic_load_explicit(&t->shared_dropped, memory_order_relaxed),
                                 atomic_load_explicit(&t->shared_error, memory_order_relaxed),
                                 atomic_load_explicit(&t->shared_error_at_ms, memory_order_relaxed)};
}
