// SPDX-License-Identifier: Apache-2.0
// The policies of retry.h.
#include "node/base/retry.h"
#include "node/base/minmax.h"
#include "node/base/units.h"

static const struct {
    uint32_t shortest_ms, longest_ms;
} POLICIES[] = {
    [RETRY_POLL] = {1, 8},          [RETRY_SOON] = {2, 100},       [RETRY_DIAL] = {20, 500},
    [RETRY_FAILED] = {100, 1000},   [RETRY_REFUSED] = {100, 5000}, [RETRY_UNANSWERED] = {500, 4000},
    [RETRY_RARELY] = {5000, 10000},
};

uint64_t retry_shortest_ns(enum retry_policy policy)
{
    return POLICIES[policy].shortest_ms * NS_PER_MS;
}

uint64_t retry_longest_ns(enum retry_policy policy)
{
    return POLICIES[policy].longest_ms * NS_PER_MS;
}

uint32_t retry_pause_ms(struct retry *r, enum retry_policy policy)
{
    const uint32_t doubled = max_u32(2 * r->pause_ms, POLICIES[policy].shortest_ms);
    r->pause_ms = min_u32(doubled, POLICIES[policy].longest_ms);
    return r->pause_ms;
}

uint64_t retry_later(struct retry *r, enum retry_policy policy, uint64_t now_ns)
{
    if (now_ns > r->at_ns && now_ns - r->at_ns > retry_longest_ns(policy)) {
        r->pause_ms = 0;
    }
    r->at_ns = now_ns + retry_pause_ms(r, policy) * NS_PER_MS;
    return r->at_ns;
}
