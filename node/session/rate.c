// SPDX-License-Identifier: Apache-2.0
// The buckets of publish rates (rate.h). This is the generic cell rate algorithm.
#include "node/session/rate.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include <assert.h>

static const uint64_t BURST_NS = NS_PER_S;
static const uint64_t DEBT_MAX_NS = NS_PER_S * 86400 * 365;  // This keeps the sums from overflowing.

uint64_t rate_cost_ns(uint64_t amount, uint64_t per_second)
{
    assert(per_second > 0);
    const uint64_t scaled = min_u64(amount, UINT32_MAX) * NS_PER_S;
    return min_u64(scaled / per_second + (scaled % per_second != 0), DEBT_MAX_NS);
}

static uint64_t load(const struct rate_bucket *b)
{
    return atomic_load_explicit(&b->shared_full_at, memory_order_relaxed);
}

// Updates `*seen` if another thread has been faster.
static bool replace(struct rate_bucket *b, uint64_t *seen, uint64_t next)
{
    uint64_t expected = *seen;
    const bool is_done = atomic_compare_exchange_weak_explicit(&b->shared_full_at, &expected, next,
                                                               memory_order_relaxed, memory_order_relaxed);
    *seen = expected;
    return is_done;
}

static int64_t wait_for(uint64_t missing_ns, uint64_t cost_ns)
{
    return (int64_t)(missing_ns + min_u64(cost_ns, BURST_NS)) - (int64_t)BURST_NS;
}

int64_t rate_wait(const struct rate_bucket *b, uint64_t cost_ns, uint64_t now_ns)
{
    return wait_for(max_u64(load(b), now_ns) - now_ns, cost_ns);
}

int64_t rate_take(struct rate_bucket *b, uint64_t cost_ns, uint64_t now_ns)
{
    assert(cost_ns <= DEBT_MAX_NS);
    atomic_fetch_add_explicit(&b->shared_taken, cost_ns, memory_order_relaxed);
    uint64_t full_at = load(b), missing_ns = 0;
    do {
        missing_ns = max_u64(full_at, now_ns) - now_ns;
    } while (!replace(b, &full_at, now_ns + min_u64(missing_ns + cost_ns, DEBT_MAX_NS)));
    return wait_for(missing_ns, cost_ns);
}

uint64_t rate_taken(const struct rate_bucket *b)
{
    return atomic_load_explicit(&b->shared_taken, memory_order_relaxed);
}

void rate_refund(struct rate_bucket *b, uint64_t cost_ns, uint64_t taken_ns, uint64_t now_ns)
{
    uint64_t full_at = load(b), refund_ns = 0;
    do {
        const uint64_t since_ns = rate_taken(b) - taken_ns;
        const uint64_t later_ns = since_ns - min_u64(since_ns, cost_ns);
        const uint64_t missing_ns = max_u64(full_at, now_ns) - now_ns;
        refund_ns = min_u64(cost_ns, missing_ns - min_u64(missing_ns, later_ns));
    } while (!replace(b, &full_at, full_at - refund_ns));
    // If it was the last one taken, it need not count against the refunds of earlier ones.
    uint64_t if_last = taken_ns + cost_ns;
    atomic_compare_exchange_strong_explicit(&b->shared_taken, &if_last, taken_ns, memory_order_relaxed,
                                            memory_order_relaxed);
}

void rate_forgive(struct rate_bucket *b, uint64_t now_ns)
{
    uint64_t full_at = load(b);
    while (!replace(b, &full_at, min_u64(full_at, now_ns + BURST_NS))) {
        // Another worker has changed it.
    }
}
