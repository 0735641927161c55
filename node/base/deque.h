// SPDX-License-Identifier: Apache-2.0
// A first-in, first-out queue of items of one size, in a ring that doubles when it is full.
//
// A zeroed deque is empty. Every call on one deque must give the same `item_bytes`. A pointer to an item is
// valid until the next push. The owner bounds the count. Thread: the owner's.
#pragma once
#include <assert.h>
#include <stddef.h>
#include <stdint.h>

struct deque {
    uint8_t *items;
    uint32_t head;   // The place of the oldest item.
    uint32_t count;  // At most `cap`.
    uint32_t cap;    // A power of two, or 0.
};

// Frees the memory, and leaves the deque empty and usable.
void deque_deinit(struct deque *d);
void deque_grow(struct deque *d, size_t item_bytes);  // For deque_push.

// Item 0 is the oldest.
static inline void *deque_at(const struct deque *d, uint32_t n, size_t item_bytes)
{
    assert(n < d->count);
    return d->items + ((d->head + n) & (d->cap - 1)) * item_bytes;
}

// Appends an item and returns it, uninitialised.
static inline void *deque_push(struct deque *d, size_t item_bytes)
{
    if (d->count == d->cap) {
        deque_grow(d, item_bytes);
    }
    d->count++;
    return deque_at(d, d->count - 1, item_bytes);
}

// Removes the `n` oldest items. The memory stays.
static inline void deque_pop(struct deque *d, uint32_t n)
{
    assert(n <= d->count);
    d->head = (d->head + n) & (d->cap - 1);
    d->count -= n;
}
