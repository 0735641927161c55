// SPDX-License-Identifier: Apache-2.0
// A heap of timers, ordered by time. Timers with equal times come in the order in which they were set, so no
// behaviour depends on addresses. The owner of the heap supplies the time.
//
// A timer is four bytes inside its owner's struct, which container_of finds again. Everything else is in the
// heap, so an object that waits for nothing costs almost nothing. A zeroed heap is empty, and a zeroed timer
// is not set. A timer must be cancelled before it is moved or freed, unless the heap is never used again.
//
// Owner thread: that of the struct that holds the heap.
#pragma once
#include <stdint.h>

struct timer {
    uint32_t slot;  // Its position in the heap plus one, or 0 while it is not set.
};

struct timer_heap {
    struct timer_entry *entries;
    uint32_t count, cap;
    uint64_t next_order;
    uint64_t firing_ns;  // The time given to timer_heap_fire while that runs, and otherwise 0.
};

void timer_heap_deinit(struct timer_heap *h);

// Sets or moves the timer. UINT64_MAX cancels it.
void timer_set(struct timer_heap *h, struct timer *t, uint64_t at_ns);
// Sets the timer, unless it is already set to that time or an earlier one. Returns whether it did.
bool timer_set_if_earlier(struct timer_heap *h, struct timer *t, uint64_t at_ns);
// Accepts a timer that is not set.
void timer_cancel(struct timer_heap *h, struct timer *t);

// Returns the earliest time, or UINT64_MAX if no timer is set.
uint64_t timer_heap_next(const struct timer_heap *h);
// Returns the earliest timer if it is due, or NULL. The timer stays set.
struct timer *timer_heap_first_due(const struct timer_heap *h, uint64_t now_ns);
// Cancels each timer that is due and passes it to `fire`, which may set and cancel any timer. One that it
// sets waits for the next call, even if it is due at once.
void timer_heap_fire(struct timer_heap *h, uint64_t now_ns, void (*fire)(struct timer *t));
