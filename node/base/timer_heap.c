// SPDX-License-Identifier: Apache-2.0
// Each entry has four children and holds its own time, so sifting compares neighbouring memory and does not
// read the timers' owners. That matters when a hundred thousand groups hold elections at once.
#include "node/base/timer_heap.h"
#include "node/base/mem.h"
#include <assert.h>
#include <stdlib.h>

enum { CHILDREN = 4, FIRST_CAP = 64 };

struct timer_entry {
    uint64_t at_ns, order;
    struct timer *timer;
};

static bool is_before(const struct timer_entry *a, const struct timer_entry *b)
{
    return a->at_ns != b->at_ns ? a->at_ns < b->at_ns : a->order < b->order;
}

static void put(struct timer_heap *h, uint32_t pos, struct timer_entry e)
{
    h->entries[pos] = e;
    e.timer->slot = pos + 1;
}

// Moves the hole at `pos` up or down to where `e` belongs, and puts it there.
static void sift(struct timer_heap *h, uint32_t pos, struct timer_entry e)
{
    while (pos > 0 && is_before(&e, &h->entries[(pos - 1) / CHILDREN])) {
        put(h, pos, h->entries[(pos - 1) / CHILDREN]);
        pos = (pos - 1) / CHILDREN;
    }
    for (uint32_t first; (first = pos * CHILDREN + 1) < h->count;) {
        uint32_t best = first;
        for (uint32_t i = first + 1; i < first + CHILDREN && i < h->count; i++) {
            best = is_before(&h->entries[i], &h->entries[best]) ? i : best;
        }
        if (!is_before(&h->entries[best], &e)) {
            break;
        }
        put(h, pos, h->entries[best]);
        pos = best;
    }
    put(h, pos, e);
}

static uint32_t position_of(const struct timer_heap *h, const struct timer *t)
{
    assert(t->slot >= 1 && t->slot <= h->count);
    assert(h->entries[t->slot - 1].timer == t);
    return t->slot - 1;
}

// A timer that is set while others fire must sort behind them, or it would hide them from timer_heap_fire.
static uint64_t not_before_firing(const struct timer_heap *h, uint64_t at_ns)
{
    return at_ns > h->firing_ns ? at_ns : h->firing_ns;
}

void timer_heap_deinit(struct timer_heap *h)
{
    free(h->entries);
    *h = (struct timer_heap){0};
}

void timer_set(struct timer_heap *h, struct timer *t, uint64_t at_ns)
{
    if (at_ns == UINT64_MAX) {
        timer_cancel(h, t);
        return;
    }
    if (t->slot == 0 && h->count == h->cap) {
        h->cap = h->cap > 0 ? 2 * h->cap : FIRST_CAP;
        h->entries = mem_realloc(h->entries, h->cap * sizeof(h->entries[0]));
    }
    const uint32_t pos = t->slot == 0 ? h->count++ : position_of(h, t);
    sift(h, pos, (struct timer_entry){not_before_firing(h, at_ns), h->next_order++, t});
}

bool timer_set_if_earlier(struct timer_heap *h, struct timer *t, uint64_t at_ns)
{
    const uint64_t current_ns = t->slot == 0 ? UINT64_MAX : h->entries[position_of(h, t)].at_ns;
    if (not_before_firing(h, at_ns) >= current_ns) {
        return false;
    }
    timer_set(h, t, at_ns);
    return true;
}

void timer_cancel(struct timer_heap *h, struct timer *t)
{
    if (t->slot == 0) {
        return;
    }
    const uint32_t pos = position_of(h, t);
    t->slot = 0;
    if (pos < --h->count) {
        sift(h, pos, h->entries[h->count]);
    }
}

uint64_t timer_heap_next(const struct timer_heap *h)
{
    return h->count > 0 ? h->entries[0].at_ns : UINT64_MAX;
}

struct timer *timer_heap_first_due(const struct timer_heap *h, uint64_t now_ns)
{
    return h->count > 0 && h->entries[0].at_ns <= now_ns ? h->entries[0].timer : NULL;
}

void timer_heap_fire(struct timer_heap *h, uint64_t now_ns, void (*fire)(struct timer *t))
{
    assert(h->firing_ns == 0);
    const uint64_t end = h->next_order;
    h->firing_ns = now_ns;
    for (struct timer *t; (t = timer_heap_first_due(h, now_ns)) != NULL && h->entries[0].order < end;) {
        timer_cancel(h, t);
        fire(t);
    }
    h->firing_ns = 0;
}
