// SPDX-License-Identifier: Apache-2.0
#include "node/base/deque.h"
#include "node/base/mem.h"
#include <stdlib.h>
#include <string.h>

enum { FIRST_CAP = 2 };

void deque_deinit(struct deque *d)
{
    free(d->items);
    *d = (struct deque){0};
}

void deque_grow(struct deque *d, size_t item_bytes)
{
    assert(d->count == d->cap);
    assert(d->cap <= UINT32_MAX / 2);
    const uint32_t cap = d->cap == 0 ? FIRST_CAP : 2 * d->cap;
    d->items = mem_realloc(d->items, cap * item_bytes);
    // The items that had wrapped around now follow the others.
    memcpy(d->items + d->cap * item_bytes, d->items, d->head * item_bytes);
    d->cap = cap;
}
