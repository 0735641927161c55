// SPDX-License-Identifier: Apache-2.0
// The latest events, kept for as long as consume_event_stream keeps asking for them.
#include "node/event/parts.h"

enum {
    WATCH_BYTES_MAX = 4 << 20,  // Beyond this the oldest events are forgotten.
    WATCH_SHOWN_MAX = 500,      // For one call, which runs in one loop turn.
    WATCH_SHOWN_BYTES_MAX = 256 << 10,
};
static const uint64_t WATCH_NS = 30000000000;

static void forget_first(struct watch *w)
{
    struct event *event = list_entry(list_pop(&w->events), struct event, link);
    w->bytes -= event_bytes(event);
    w->count--;
    w->first++;
    event_free(event);
}

void event_watch_add(struct events *e, struct event *event)
{
    struct watch *w = &e->watch;
    if (w->until_ns == 0) {
        event_free(event);
        return;
    }
    list_add_tail(&w->events, &event->link);
    w->bytes += event_bytes(event);
    w->count++;
    while (w->bytes > WATCH_BYTES_MAX) {
        forget_first(w);
    }
}

void event_watch_turn(struct events *e)
{
    struct watch *w = &e->watch;
    if (w->until_ns != 0 && clock_mono_ns(e->config.clock) >= w->until_ns) {
        w->until_ns = 0;
        atomic_store_explicit(&e->shared_is_watched, false, memory_order_relaxed);
        while (w->count > 0) {
            forget_first(w);
        }
    }
}

uint64_t events_watch(struct events *e, uint64_t *next, event_watch_fn *each, void *ctx)
{
    struct watch *w = &e->watch;
    w->until_ns = clock_mono_ns(e->config.clock) + WATCH_NS;
    atomic_store_explicit(&e->shared_is_watched, true, memory_order_relaxed);
    const uint64_t end = w->first + w->count;
    *next = *next == 0 || *next > end ? end : *next;  // The node may have restarted.
    const uint64_t lost = *next < w->first ? w->first - *next : 0;
    *next += lost;
    struct list *at = &w->events;
    for (uint64_t number = end; number > *next; number--) {
        at = at->prev;
    }
    for (size_t count = 0, bytes = 0; *next < end && count < WATCH_SHOWN_MAX && bytes < WATCH_SHOWN_BYTES_MAX;
         count++, at = at->next) {
        const struct event *event = list_entry(at, struct event, link);
        each(ctx, event->key, event->time_ms, buf_span(&event->fields));
        bytes += event->fields.len;
        ++*next;
    }
    return lost;
}
