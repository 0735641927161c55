// SPDX-License-Identifier: Apache-2.0
// Whether a vhost is over its storage quota, from samples of its use. It does no I/O and reads no clock.
//
//   QUOTA_OVER      from 100 % of either limit, until both have been at most 90 % for QUOTA_HOLD_MS.
//   QUOTA_FAR_OVER  from 110 % of either limit, until both have been below that for QUOTA_HOLD_MS.
//
// The hold outlasts an election, during which a queue counts for nothing. A raised limit needs no hold,
// unless the sample may be wrong: it then waits for one that counts each queue once, for up to QUOTA_HOLD_MS.
#pragma once
#include "node/session/admission.h"

enum {
    QUOTA_HOLD_MS = 2000,
    QUOTA_DOUBT_MS = 500,  // A sample that may count a queue twice raises the level only after this long.
};
#define QUOTA_UNLIMITED UINT64_MAX

struct quota_sample {
    uint64_t limits[QUOTA_STORAGE_KEYS];  // Either may be QUOTA_UNLIMITED.
    uint64_t used[QUOTA_STORAGE_KEYS];
    bool may_count_twice;    // The old and the new leader of a queue may both have reported it.
    bool may_miss_queue;     // No leader may have reported one.
    bool is_over_elsewhere;  // Another node finds the vhost over these same limits.
};

// It starts zeroed. A `since` is a monotonic time in ns plus one, or 0 while its condition is false.
struct quota_state {
    enum quota_level level;
    enum quota_key key;                   // The limit that is to blame, unless it is QUOTA_WITHIN.
    uint64_t limits[QUOTA_STORAGE_KEYS];  // Of the last sample.
    uint64_t higher_since;                // The use calls for a higher level.
    uint64_t below_far_since;             // Both are below 110 %.
    uint64_t low_since;                   // Both are at most 90 %.
    uint64_t raise_waits_since;           // A limit has been raised, and `level` does not reflect that yet.
};

void quota_state_step(struct quota_state *s, const struct quota_sample *sample, uint64_t now_ns);
