// SPDX-License-Identifier: Apache-2.0
// Measures the turns of a worker's loop in the CPU time of its thread, so that a busy machine does not count
// as a stall. A turn is one iteration of the loop: sockets, timers, mailbox and node_worker_turn.
//
// Thread: all state belongs to the calling thread. A thread that has not called turn_watch measures nothing
// and never runs out of time, which keeps the simulator deterministic.
#pragma once
#include "node/base/env.h"
#include <stdbool.h>

enum {
    TURN_LOG_MS = 250,  // A longer turn is logged. After a second, other nodes would suspect this one.
    TURN_SLICE_MS = 4,  // How long turn_has_time stays true.
};

struct turn_record {
    uint64_t cpu_ns;    // At most a millisecond too high. 0 if there was no turn worth measuring.
    int64_t ended_ms;   // Since 1970.
    const char *doing;  // What took most of the time.
};

// Starts measuring on this thread. The name and the clock must outlive it.
void turn_watch(const char *thread_name, const struct clock *clock, uint64_t (*cpu_ns)(void));
// Says what the thread does from now on, and returns what it did before. The text must be static.
const char *turn_doing(const char *what);
// Ends a turn and begins the next one.
void turn_end(void);
// The longest of this thread's turns that ended at or after a time.
struct turn_record turn_longest_since(int64_t since_ms);

// For a loop that can continue in a later turn. It is true until TURN_SLICE_MS have passed since the first
// call in this turn. All callers share that time, so each must take one step before it asks.
bool turn_has_time(void);
