// SPDX-License-Identifier: Apache-2.0
// The cluster's time, by which everything is stamped and expires (docs/internals/time.md).
//
// node/cluster/timekeeper.c sets it on worker 0, and any thread reads it through a `struct clock`. All times
// are milliseconds since 1970.
#pragma once
#include "node/base/env.h"
#include <stdatomic.h>

enum {
    CLUSTER_TIME_STEP_MS = 1000,    // A wall clock that leaves the monotonic clock by more has been set.
    CLUSTER_TIME_FUTURE_MS = 5000,  // A stamp that is further ahead than this came from a wrong clock.
    CLUSTER_TIME_PERIODS = 8,
};

// False while a starting node waits for its peers' clocks. Nothing may expire until then.
bool cluster_time_is_known(const struct clock *c);
int64_t cluster_time_ms(const struct clock *c);
// How long ago cluster_time_ms gave `stamp_ms`. It is negative for a stamp in the future. Unlike a
// subtraction, it leaves out the corrections that must not age anything.
int64_t cluster_time_age_ms(const struct clock *c, int64_t stamp_ms);
// A scale for timers, which leaves out the backward corrections. A timer on it may fire early but not late,
// so its owner checks the age when it fires.
int64_t cluster_time_timer_ms(const struct clock *c);
// For a date by which nothing expires. On a lone node it follows the wall clock at once.
int64_t cluster_time_date_ms(const struct clock *c);

// ---- for the owner ----

// Stamps from `from_ms` to `to_ms` were given before a correction, and count as `shift_ms` later.
struct cluster_time_period {
    _Atomic int64_t from_ms, to_ms, shift_ms;
};

// A zeroed one shows the wall clock. All accesses are sequentially consistent.
struct cluster_time {
    _Atomic bool shared_is_set, shared_is_unknown, shared_is_alone;
    _Atomic int64_t shared_wall_offset_ms, shared_mono_offset_ms;  // The time minus each of the two clocks.
    _Atomic uint32_t shared_version;                               // Odd while a correction is written.
    _Atomic int64_t shared_setback_ms;                             // The sum of all backward corrections.
    _Atomic uint32_t shared_periods_count;
    struct cluster_time_period shared_periods[CLUSTER_TIME_PERIODS];  // The oldest first.
};

struct cluster_time_setting {
    int64_t time_ms, wall_ms, mono_ms;  // Of one moment.
    int64_t correction_ms;              // How far the time jumps with this setting.
    bool keeps_ages;                    // The correction does not age the stamps
    int64_t keeps_from_ms;              // from this one on.
    bool is_known, is_alone;
};

void cluster_time_set(struct cluster_time *t, const struct cluster_time_setting *s);
