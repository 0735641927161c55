// SPDX-License-Identifier: Apache-2.0
// The timers of one worker's stream service.
#include "node/queue/stream/stream_parts.h"

#define GRAIN_NS (5 * NS_PER_MS)  // Timers that follow each other closely fire together.

void stream_timer_init(struct stream_timer *t, void (*fire)(struct stream_timer *timer))
{
    *t = (struct stream_timer){.fire = fire};
}

void stream_timer_set(struct stream_service *s, struct stream_timer *t, uint64_t at_ns)
{
    if (timer_set_if_earlier(&s->timers, &t->timer, at_ns) && at_ns < s->timers_at_ns) {
        s->timers_at_ns = at_ns;
    }
}

void stream_timer_cancel(struct stream_service *s, struct stream_timer *t)
{
    timer_cancel(&s->timers, &t->timer);
}

void stream_timers_fire(struct stream_service *s)
{
    for (struct timer *due; (due = timer_heap_first_due(&s->timers, s->now_ns)) != NULL;) {
        struct stream_timer *t = container_of(due, struct stream_timer, timer);
        timer_cancel(&s->timers, due);
        t->fire(t);
    }
    const uint64_t next = timer_heap_next(&s->timers);
    s->timers_at_ns = next < s->now_ns + GRAIN_NS ? s->now_ns + GRAIN_NS : next;
}
