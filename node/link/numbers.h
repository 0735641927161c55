// SPDX-License-Identifier: Apache-2.0
// Bookkeeping for consecutively numbered messages, which are mostly settled in order. Both structs start
// zeroed, and allocate only when they grow.
#pragma once
#include "node/base/buf.h"

struct number_range {
    uint64_t first, last;
};

// A set of numbers, kept as sorted ranges.
struct number_set {
    struct buf ranges;  // struct number_range
    uint64_t count;
};
// What is added must be above all that the set holds.
void number_set_add_range(struct number_set *s, struct number_range r);
static inline void number_set_add(struct number_set *s, uint64_t number)
{
    number_set_add_range(s, (struct number_range){number, number});
}
// Removes the lowest run of members that lies within first..last. Returns false if there is none.
bool number_set_take(struct number_set *s, uint64_t first, uint64_t last, struct number_range *out);
// Returns `otherwise` if the set is empty.
uint64_t number_set_lowest(const struct number_set *s, uint64_t otherwise);

// A value for each number from `first` on.
struct number_window {
    struct buf values;  // uint64_t
    size_t dropped;     // Values at the front that are no longer needed.
    uint64_t first;
};
// `number` must follow the last one, unless the window is empty.
void number_window_add(struct number_window *w, uint64_t number, uint64_t value);
void number_window_drop_below(struct number_window *w, uint64_t number);

static inline uint64_t number_window_count(const struct number_window *w)
{
    return w->values.len / sizeof(uint64_t) - w->dropped;
}

// The value of `number`, which those of the later numbers follow in memory.
static inline uint64_t *number_window_at(const struct number_window *w, uint64_t number)
{
    assert(number - w->first < number_window_count(w));
    return (uint64_t *)w->values.ptr + w->dropped + (number - w->first);
}
