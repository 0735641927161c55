// SPDX-License-Identifier: Apache-2.0
// A binary heap of messages (queue_heap.h).
#include "node/queue/fifo/queue_heap.h"
#include "node/base/mem.h"
#include <stdlib.h>

static bool is_before(const struct queue_heap_item *a, const struct queue_heap_item *b)
{
    return a->key != b->key ? a->key < b->key
                            : queue_ref_index(a->message.ref) < queue_ref_index(b->message.ref);
}

static void place(struct queue_heap *h, size_t at, struct queue_heap_item item, struct queue_heap_watch *w)
{
    h->items[at] = item;
    if (w) {
        w->placed(w, item.message.ref, (uint32_t)at);
    }
}

void queue_heap_push_watched(struct queue_heap *h, uint64_t key, struct queue_returned message,
                             struct queue_heap_watch *w)
{
    if (h->count == h->cap) {
        h->cap = h->cap ? h->cap * 2 : 8;
        h->items = mem_realloc(h->items, h->cap * sizeof(*h->items));
    }
    const struct queue_heap_item item = {.key = key, .message = message};
    uint32_t at = h->count++;
    for (; at > 0 && is_before(&item, &h->items[(at - 1) / 2]); at = (at - 1) / 2) {
        place(h, at, h->items[(at - 1) / 2], w);
    }
    place(h, at, item, w);
}

static struct queue_returned pop(struct queue_heap *h, struct queue_heap_watch *w)
{
    assert(h->count > 0);
    const struct queue_returned first = h->items[0].message;
    const struct queue_heap_item last = h->items[--h->count];
    if (h->count == 0) {
        queue_heap_clear(h);
        return first;
    }
    size_t at = 0;
    for (size_t child = 1; child < h->count; child = 2 * at + 1) {
        child += child + 1 < h->count && is_before(&h->items[child + 1], &h->items[child]);
        if (!is_before(&h->items[child], &last)) {
            break;
        }
        place(h, at, h->items[child], w);
        at = child;
    }
    place(h, at, last, w);
    return first;
}

struct queue_returned queue_heap_take_watched(struct queue_heap *h, uint32_t at, struct queue_heap_watch *w)
{
    assert(at < h->count);
    const struct queue_heap_item item = h->items[at];
    for (; at > 0; at = (at - 1) / 2) {
        place(h, at, h->items[(at - 1) / 2], w);
    }
    h->items[0] = item;
    return pop(h, w);
}

void queue_heap_push(struct queue_heap *h, uint64_t key, struct queue_returned message)
{
    queue_heap_push_watched(h, key, message, NULL);
}

struct queue_returned queue_heap_pop(struct queue_heap *h)
{
    return pop(h, NULL);
}

struct queue_returned queue_heap_take(struct queue_heap *h, uint32_t at)
{
    return queue_heap_take_watched(h, at, NULL);
}

void queue_heap_clear(struct queue_heap *h)
{
    free(h->items);
    *h = (struct queue_heap){0};
}
