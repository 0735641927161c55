// SPDX-License-Identifier: Apache-2.0
// The heap of delayed messages (queue_schedule.h).
#include "node/queue/fifo/queue_schedule.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { SPARE_ITEMS = 8 };

static bool is_before(const struct queue_scheduled *a, const struct queue_scheduled *b)
{
    return a->due_ms != b->due_ms ? a->due_ms < b->due_ms : queue_ref_index(a->ref) < queue_ref_index(b->ref);
}

static void resize(struct queue_schedule *s)
{
    if (s->count == 0) {
        free(s->items);
        s->items = NULL;
        s->cap = 0;
    } else if (s->count > s->cap || s->count + s->count / 3 + 2 * SPARE_ITEMS < s->cap) {
        s->cap = s->count + s->count / 8 + SPARE_ITEMS;
        s->items = mem_realloc(s->items, s->cap * sizeof(*s->items));
    }
}

// The items before `at` are a heap, and `at` is free.
static void sift_up(struct queue_scheduled *items, size_t at, struct queue_scheduled item)
{
    for (; at > 0 && is_before(&item, &items[(at - 1) / 2]); at = (at - 1) / 2) {
        items[at] = items[(at - 1) / 2];
    }
    items[at] = item;
}

void queue_schedule_push(struct queue_schedule *s, struct queue_scheduled item)
{
    s->count++;
    resize(s);
    sift_up(s->items, s->count - 1, item);
}

struct queue_scheduled queue_schedule_pop(struct queue_schedule *s)
{
    assert(s->count > 0);
    const struct queue_scheduled first = s->items[0], last = s->items[--s->count];
    size_t at = 0;
    for (size_t child = 1; child < s->count; child = 2 * at + 1) {
        child += child + 1 < s->count && is_before(&s->items[child + 1], &s->items[child]);
        if (!is_before(&s->items[child], &last)) {
            break;
        }
        s->items[at] = s->items[child];
        at = child;
    }
    s->items[at] = last;
    resize(s);
    return first;
}

void queue_schedule_filter(struct queue_schedule *s, bool (*takes)(void *ctx, queue_ref ref), void *ctx)
{
    size_t kept = 0;
    for (size_t i = 0; i < s->count; i++) {
        if (!takes(ctx, s->items[i].ref)) {
            sift_up(s->items, kept++, s->items[i]);
        }
    }
    s->count = kept;
    resize(s);
}

void queue_schedule_clear(struct queue_schedule *s)
{
    free(s->items);
    *s = (struct queue_schedule){0};
}

// A bitmap orders the indexes much faster than sorting would, as long as it is no larger than the items.
void queue_schedule_indexes(const struct queue_scheduled *items, size_t count,
                            void (*each)(struct buf *to, uint64_t index), struct buf *to)
{
    uint64_t lowest = UINT64_MAX, highest = 0;
    for (size_t i = 0; i < count; i++) {
        const uint64_t index = queue_ref_index(items[i].ref);
        lowest = index < lowest ? index : lowest;
        highest = index > highest ? index : highest;
    }
    const size_t words = (highest - lowest) / 64 + 1;
    if (words > count) {
        for (size_t i = 0; i < count; i++) {
            each(to, queue_ref_index(items[i].ref));
        }
        return;
    }
    uint64_t *bitmap = mem_zalloc(words * sizeof(*bitmap));
    for (size_t i = 0; i < count; i++) {
        const uint64_t bit = queue_ref_index(items[i].ref) - lowest;
        bitmap[bit / 64] |= 1ull << bit % 64;
    }
    for (size_t w = 0; w < words; w++) {
        for (uint64_t bits = bitmap[w]; bits != 0; bits &= bits - 1) {
            each(to, lowest + w * 64 + (uint64_t)__builtin_ctzll(bits));
        }
    }
    free(bitmap);
}
