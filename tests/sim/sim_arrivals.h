// SPDX-License-Identifier: Apache-2.0
// Checks the redelivered flag of one message by its arrivals at channels.
//
// Only the delivery that was sent first may lack the flag, but it need not arrive first. It can wait for a
// paused node while the queue gives that node up and repeats the message to another channel.
#pragma once
#include <assert.h>
#include <stdint.h>

struct sim_arrivals {
    uint32_t may_get_original;  // After an arrival, bit i is set if the original can still reach channel i.
    uint64_t first_ns;          // The time of the first arrival.
    bool has_arrived;
};

// Records an arrival at a channel that has been open since `opened_ns`. Returns false if it is a repeat
// without the flag.
static inline bool sim_arrivals_add(struct sim_arrivals *a, uint32_t channel, uint64_t opened_ns,
                                    uint64_t now_ns, bool is_flagged)
{
    assert(channel < 32);
    if (!a->has_arrived) {
        *a = (struct sim_arrivals){.may_get_original = UINT32_MAX, .first_ns = now_ns, .has_arrived = true};
    }
    const uint32_t bit = UINT32_C(1) << channel;
    if (is_flagged) {
        a->may_get_original &= ~bit;
        return true;
    }
    const bool may_be_original = (a->may_get_original & bit) != 0 && opened_ns <= a->first_ns;
    a->may_get_original = 0;
    return may_be_original;
}
