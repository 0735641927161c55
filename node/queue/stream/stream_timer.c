// SPDX-License-Identifier: Apache-2.0
// The timers of one worker's stream service, in a binary heap ordered by time.
#include "node/queue/stream/stream_parts.h"

#define GRAIN_NS (5 * STREAM_MS)  // Timers that follow each other closely fire together.

static size_t timers_count(const struct stream_service *s)
{
    return s->timers.len / sizeof(struct stream_timer *);
}

// Slots count from 1.
static struct stream_timer **timer_at(const struct stream_service *s, size_t slot)
{
    return (struct stream_timer **)s->timers.ptr + slot - 1;
}

static void place(struct stream_service *s, struct stream_timer *t, size_t slot)
{
    *timer_at(s, slot) = t;
    t->slot = (uint32_t)slot;
}

// Puts the timer where it belongs, starting from a free slot.
static void settle(struct stream_service *s, struct stream_timer *t, size_t slot)
{
    for (; slot > 1 && t->at_ns < (*timer_at(s, slot / 2))->at_ns; slot /= 2) {
        place(s, *timer_at(s, slot / 2), slot);
    }
    for (size_t child; (child = 2 * slot) <= timers_count(s); slot = child) {
        child += child < timers_count(s) && (*timer_at(s, child + 1))->at_ns < (*timer_at(s, child))->at_ns;
        if ((*timer_at(s, child))->at_ns >= t->at_ns) {
            break;
        }
        place(s, *timer_at(s, child), slot);
    }
    place(s, t, slot);
}

void stream_timer_init(struct stream_timer *t, void (*fire)(struct stream_timer *timer))
{
    *t = (struct stream_timer){.fire = fire};
}

void stream_timer_set(struct stream_service *s, struct stream_timer *t, uint64_t at_ns)
{
    if (at_ns == UINT64_MAX || (t->slot != 0 && t->at_ns <= at_ns)) {
        return;
    }
    if (t->slot == 0) {
        buf_extend(&s->timers, sizeof(struct stream_timer *));
        t->slot = (uint32_t)timers_count(s);
    }
    t->at_ns = at_ns;
    settle(s, t, t->slot);
    s->timers_at_ns = at_ns < s->timers_at_ns ? at_ns : s->timers_at_ns;
}

void stream_timer_cancel(struct stream_service *s, struct stream_timer *t)
{
    if (t->slot == 0) {
        return;
    }
    struct stream_timer *last = *timer_at(s, timers_count(s));
    s->timers.len -= sizeof(struct stream_timer *);
    if (last != t) {
        settle(s, last, t->slot);
    }
    t->slot = 0;
}

void stream_timers_fire(struct stream_service *s)
{
    while (timers_count(s) > 0 && (*timer_at(s, 1))->at_ns <= s->now_ns) {
        struct stream_timer *t = *timer_at(s, 1);
        stream_timer_cancel(s, t);
        t->fire(t);
    }
    const uint64_t next = timers_count(s) > 0 ? (*timer_at(s, 1))->at_ns : UINT64_MAX;
    s->timers_at_ns = next < s->now_ns + GRAIN_NS ? s->now_ns + GRAIN_NS : next;
}
