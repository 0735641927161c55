// SPDX-License-Identifier: Apache-2.0
// Counts a thread's work in steps. Unlike CPU time, the count does not depend on the machine or its load, so
// it can end a slice (turn.h, slice.h), and tests can assert it.
//
// A step is roughly 10 ns of work. Maps, allocations, the metadata store and field tables count their own,
// which covers most code. A loop that input can make long, and that uses none of them, calls steps_add.
//
// Thread: each thread has its own count.
#pragma once
#include <stdint.h>

enum {
    STEPS_PER_MS = 100000,
    STEPS_FOR_LOOKUP = 3,
    STEPS_FOR_ALLOCATION = 4,
    STEPS_FOR_STORED_RECORD = 30,
};

extern _Thread_local uint64_t steps_taken;  // Since the thread started.

static inline void steps_add(uint64_t steps)
{
    steps_taken += steps;
}
