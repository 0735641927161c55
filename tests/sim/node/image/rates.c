// SPDX-License-Identifier: Apache-2.0
// Checks each refund to a publish rate: the bucket must be no fuller than if the cost had never been taken.
// Clients could see an excess only while they use the whole rate.
#include "node/base/buf.h"
#include "node/base/minmax.h"
#include "node/session/rate.h"
#include "tests/sim/node/kernel.h"

struct take {
    const struct rate_bucket *bucket;
    uint64_t taken_before_ns, cost_ns, at_ns;
};

static struct buf takes;  // Oldest first.

static struct take *takes_end(void)
{
    return (struct take *)(takes.ptr + takes.len);
}

static void forget(const struct rate_bucket *b)
{
    for (struct take *t = (struct take *)takes.ptr; takes.len > 0 && t < takes_end(); t++) {
        t->bucket = t->bucket == b ? NULL : t->bucket;
    }
}

// Strikes the cost from the takes since `taken_ns`, and returns when the others alone would let it be full.
static uint64_t replay_without(const struct rate_bucket *b, uint64_t cost_ns, uint64_t taken_ns)
{
    uint64_t full_at = 0;
    for (struct take *t = (struct take *)takes.ptr; takes.len > 0 && t < takes_end(); t++) {
        if (t->bucket != b) {
            continue;
        }
        const uint64_t struck_ns = t->taken_before_ns >= taken_ns ? min_u64(cost_ns, t->cost_ns) : 0;
        t->cost_ns -= struck_ns;
        cost_ns -= struck_ns;
        full_at = max_u64(full_at, t->at_ns) + t->cost_ns;
    }
    return full_at;
}

// The linker's --wrap option gives these names.
// NOLINTBEGIN(bugprone-reserved-identifier)
__typeof__(rate_take) __real_rate_take, __wrap_rate_take;
__typeof__(rate_refund) __real_rate_refund, __wrap_rate_refund;
__typeof__(rate_forgive) __real_rate_forgive, __wrap_rate_forgive;

int64_t __wrap_rate_take(struct rate_bucket *b, uint64_t cost_ns, uint64_t now_ns)
{
    if (b->shared_full_at == 0) {
        forget(b);  // A new bucket may have the address of an old one.
    }
    const struct take t = {b, rate_taken(b), cost_ns, now_ns};
    buf_bytes(&takes, &t, sizeof(t));
    return __real_rate_take(b, cost_ns, now_ns);
}

void __wrap_rate_refund(struct rate_bucket *b, uint64_t cost_ns, uint64_t taken_ns, uint64_t now_ns)
{
    if (b->shared_full_at == 0) {
        forget(b);
    }
    __real_rate_refund(b, cost_ns, taken_ns, now_ns);
    const uint64_t full_at = max_u64(b->shared_full_at, kernel_mono_ns());
    const uint64_t earliest = replay_without(b, cost_ns, taken_ns);
    // A thread that has paused since it read the clock cannot know what the bucket has regained meanwhile.
    const uint64_t unseen_ns = min_u64(cost_ns, kernel_mono_ns() - min_u64(now_ns, kernel_mono_ns()));
    if (full_at < earliest && full_at + unseen_ns >= earliest) {
        forget(b);
    } else if (full_at < earliest) {
        kernel_panic("refunds %llu ns more to a rate than the payment still costs it",
                     (unsigned long long)(earliest - full_at));
    }
}

void __wrap_rate_forgive(struct rate_bucket *b, uint64_t now_ns)
{
    forget(b);
    __real_rate_forgive(b, now_ns);
}
// NOLINTEND(bugprone-reserved-identifier)
