// SPDX-License-Identifier: Apache-2.0
// A binary heap of messages, ordered by a key and then by log index. It holds no memory while it is empty.
//
// Pushing the items of a heap into an empty one, in array order, gives the same array. Snapshots rely on
// that. Thread: the worker of the queue's group.
#pragma once
#include "node/queue/fifo/queue_ready.h"

struct queue_heap_item {
    uint64_t key;
    struct queue_returned message;
};

struct queue_heap {
    struct queue_heap_item *items;  // items[0] is the smallest.
    uint32_t count, cap;
};

void queue_heap_push(struct queue_heap *h, uint64_t key, struct queue_returned message);
struct queue_returned queue_heap_pop(struct queue_heap *h);                // It must not be empty.
struct queue_returned queue_heap_take(struct queue_heap *h, uint32_t at);  // Removes items[at].
void queue_heap_clear(struct queue_heap *h);

// For an owner that must find items again. It is told each position at which an item is put.
struct queue_heap_watch {
    void (*placed)(struct queue_heap_watch *w, queue_ref ref, uint32_t at);
};
// `w` may be NULL.
void queue_heap_push_watched(struct queue_heap *h, uint64_t key, struct queue_returned message,
                             struct queue_heap_watch *w);
struct queue_returned queue_heap_take_watched(struct queue_heap *h, uint32_t at, struct queue_heap_watch *w);
