// SPDX-License-Identifier: Apache-2.0
// The pause before something is tried again. It doubles with each attempt, within the bounds of a policy.
//
// Where an event says that another attempt can succeed, wait for that event instead. A zeroed `struct retry`
// is due at once. It holds no resource, so its owner includes `at_ns` in the deadline that it already has.
// Thread: the owner's.
#pragma once
#include <stdint.h>

enum retry_policy {
    RETRY_POLL,        // 1 to 8 ms. Another thread of this node is about to finish something.
    RETRY_SOON,        // 2 to 100 ms. Somebody waits for a state that is on its way, such as a new leader.
    RETRY_DIAL,        // 20 to 500 ms. A connection could not be opened or accepted.
    RETRY_FAILED,      // 0.1 to 1 s. A change was refused, or the host was short of something.
    RETRY_REFUSED,     // 0.1 to 5 s. A destination refuses messages, which may last.
    RETRY_UNANSWERED,  // 0.5 to 4 s. A request or its answer may be lost. A late answer must still count.
    RETRY_RARELY,      // 5 to 10 s. An attempt is costly, or nobody waits for it.
};

struct retry {
    uint64_t at_ns;     // When the next attempt is due, on the monotonic clock.
    uint32_t pause_ms;  // The last pause, or 0 before the first.
};

// Sets and returns the time of the next attempt. The pauses begin anew if the last attempt was due more than
// the policy's longest pause ago, so an owner whose failures are rare need not call retry_reset.
uint64_t retry_later(struct retry *r, enum retry_policy policy, uint64_t now_ns);
// Returns the next pause, for an owner that sleeps or has a timer. It leaves `at_ns` alone.
uint32_t retry_pause_ms(struct retry *r, enum retry_policy policy);

// The bounds of a policy, for a steady pace where there is no object that could count the attempts.
uint64_t retry_shortest_ns(enum retry_policy policy);
uint64_t retry_longest_ns(enum retry_policy policy);

static inline bool retry_is_due(const struct retry *r, uint64_t now_ns)
{
    return now_ns >= r->at_ns;
}

// After a success, or an event that makes one likely: the next attempt is due at once.
static inline void retry_reset(struct retry *r)
{
    *r = (struct retry){0};
}
