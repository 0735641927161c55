// SPDX-License-Identifier: Apache-2.0
// Measures the turns of a worker's loop in the CPU time of its thread, so that a busy machine does not count
// as a stall, and in steps (steps.h), which are the same on every machine. A turn is one iteration of the
// loop: sockets, timers, mailbox and node_worker_turn.
//
// Thread: all state belongs to the calling thread. A thread that has not called turn_watch measures nothing
// and never runs out of time, which keeps the simulator deterministic.
#pragma once
#include "node/base/env.h"

enum {
    TURN_LOG_MS = 250,  // A longer turn is logged. After a second, other nodes would suspect this one.
    TURN_SLICE_MS = 4,  // How long turn_has_time stays true.
    TURN_STEPS_KEPT_MIN = 1000,
};

struct turn_record {
    uint64_t cpu_ns;    // At most a millisecond too high. 0 if there was no turn worth measuring.
    int64_t ended_ms;   // Since 1970.
    const char *doing;  // What took most of the time.
};

struct turn_steps {
    uint64_t steps;     // 0 if no turn had as many as TURN_STEPS_KEPT_MIN.
    const char *doing;  // What took the most steps in one go.
};

// The end of a part of a turn, on the monotonic clock and in the thread's steps.
struct turn_slice {
    uint64_t end_ns, end_steps;
};

// Starts measuring on this thread. The name and the clock must outlive it.
void turn_watch(const char *thread_name, const struct clock *clock, uint64_t (*cpu_ns)(void));
// Says what the thread does from now on, and returns what it did before. The text must be static.
const char *turn_doing(const char *what);
// Ends a turn and begins the next one.
void turn_end(void);
// The longest of this thread's turns that ended at or after a time.
struct turn_record turn_longest_since(int64_t since_ms);
// The one with the most steps. It need not be the same turn.
struct turn_steps turn_most_steps_since(int64_t since_ms);

// A slice is over after so many milliseconds, or after STEPS_PER_MS steps for each. The time protects a slow
// machine, and the steps give a bound that holds on every machine. These two work on any thread.
// A slice that begins in a turn that is long already has a quarter of its length.
struct turn_slice turn_slice_begin(const struct clock *clock, uint32_t ms);
bool turn_slice_is_over(const struct turn_slice *slice, const struct clock *clock);

// For a loop that can continue in a later turn. It is true for a slice of TURN_SLICE_MS from the first
// call in this turn. All callers share that slice, so each must take one step before it asks.
bool turn_has_time(void);
// The monotonic clock of turn_watch, for a limit that spans turns. It is 0 on a thread that is not watched.
uint64_t turn_now_ms(void);
