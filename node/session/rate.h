// SPDX-License-Identifier: Apache-2.0
// The publish rates of one vhost or user, which all workers of a node share without a lock.
//
// Each rate is a bucket that holds one second's worth, and is stored as the time at which it is full again.
// rate_queue.h decides whose turn it is to take from it.
//
// Thread: any. All accesses are relaxed, because no other memory depends on these numbers.
#pragma once
#include <stdatomic.h>
#include <stdint.h>

enum rate_unit { RATE_MESSAGES, RATE_BYTES, RATE_UNITS };

struct rate_bucket {
    _Atomic uint64_t shared_full_at;  // Monotonic ns.
    _Atomic uint64_t shared_taken;    // The sum of the costs that have been taken. It may wrap.
};

// The rate_taken of each unit's bucket at some moment.
struct rate_mark {
    uint64_t taken_ns[RATE_UNITS];
};

// How long the bucket takes to gain `amount` at `per_second`, which is at least 1.
uint64_t rate_cost_ns(uint64_t amount, uint64_t per_second);
// Takes the cost. A positive result is the time to wait. Otherwise it is minus what is left in the bucket.
// A cost of over a second only waits for a full bucket, and those that follow wait for the rest.
int64_t rate_take(struct rate_bucket *b, uint64_t cost_ns, uint64_t now_ns);
// What rate_take would return now.
int64_t rate_wait(const struct rate_bucket *b, uint64_t cost_ns, uint64_t now_ns);
uint64_t rate_taken(const struct rate_bucket *b);
// Returns the cost of a publish that has not happened. `taken_ns` is from before its rate_take. What has been
// taken since stays charged, or a cost that the bucket has regained with time would come back twice.
void rate_refund(struct rate_bucket *b, uint64_t cost_ns, uint64_t taken_ns, uint64_t now_ns);
// Forgets what is owed beyond an empty bucket. That is for a change of the rate.
void rate_forgive(struct rate_bucket *b, uint64_t now_ns);
