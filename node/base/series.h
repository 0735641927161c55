// SPDX-License-Identifier: Apache-2.0
// The past values of a few numbers that belong together, such as the message counters of one queue.
//
// Time is divided into ticks of five seconds, which begin at multiples of that on the wall clock. The owner
// keeps the current values and calls series_touch before it changes them. The first call in a tick stores
// the values as they were when the tick began. Numbers that do not change therefore cost no time and no
// memory. Older points are thinned out, and all series of a process share one bound
// (docs/reference/limits.md).
//
// Thread: a series belongs to one worker, and must not move in memory. On a thread that has not called
// series_start, nothing is stored and every past value equals the current one.
#pragma once
#include "node/base/env.h"
#include "node/base/reader.h"

enum {
    SERIES_TICK_MS = 5000,
    SERIES_FIELDS_MAX = 12,
    SERIES_AGE_MAX_S = 24 * 3600,
    SERIES_BYTES_MAX = 30 << 20,
};

enum series_kind {
    SERIES_HOUR,     // Is kept for an hour.
    SERIES_DAY,      // Is kept for a day, like the rest.
    SERIES_TOTAL,    // Of a vhost or a node. It is the last to be shortened when memory is scarce.
    SERIES_WATCHED,  // Its owner is told when its last point has expired.
};

// A zeroed series has no points.
struct time_series {
    struct series_points *points;
    uint32_t tick;  // Of the newest point.
};
void series_deinit(struct time_series *s);

// `expired` may free the SERIES_WATCHED series that it is given. `bytes_max` is the same on all threads.
void series_start(const struct clock *clock, uint64_t bytes_max, void (*expired)(struct time_series *s));
// Before the thread ends. Its series can then be deinitialized on any thread.
void series_stop(void);
// Call it in every loop turn. Thins out a few series, and returns the monotonic ns of the next turn.
uint64_t series_turn(uint64_t now_ns);
// Reads the clock, so that series_tick is exact, and returns the wall clock's ms.
int64_t series_now_ms(void);
// Makes all series of this thread forget their past.
void series_forget_all(void);
uint64_t series_bytes(void);  // Of the points of all threads.

extern _Thread_local uint32_t series_tick;  // The current one.
uint32_t series_tick_at(int64_t wall_ms);

void series_add_point(struct time_series *s, enum series_kind kind, const uint64_t *values, unsigned count);
static inline void series_touch(struct time_series *s, enum series_kind kind, const uint64_t *values,
                                unsigned count)
{
    if (__builtin_expect(s->tick != series_tick, 0)) {
        series_add_point(s, kind, values, count);
    }
}

// Reads a series from the present to the past. It is valid until the series changes or the turn ends.
struct series_cursor {
    struct reader rest;
    uint64_t values[SERIES_FIELDS_MAX],
        older[SERIES_FIELDS_MAX];  // The point that was reached, and the next.
    uint64_t estimate[SERIES_FIELDS_MAX];
    uint32_t tick, older_tick;  // The latter is 0 if there is no next point.
    bool is_thinned;            // Points between the two have been dropped.
};
void series_cursor_open(struct series_cursor *c, const struct time_series *s, const uint64_t *values,
                        unsigned count);
// The values when `tick` began, which must not be later than in the last call. A future tick has the current
// values, and a tick before the oldest point has that point's. Where points were thinned out, the result is
// an estimate.
const uint64_t *series_cursor_at(struct series_cursor *c, uint32_t tick);

// The change per second of each value during the last complete tick.
void series_rates(const struct time_series *s, const uint64_t *values, unsigned count, double *rates);
