// SPDX-License-Identifier: Apache-2.0
// The timers of a worker's queue leaders, in a binary heap (queue_leader.h). A leader that waits for nothing
// is not in it.
#include "node/queue/remote/queue_leader.h"

struct timer {
    uint64_t at;
    struct queue_leading *leading;
};

static struct timer *timers_of(const struct queue_service *q)
{
    return (struct timer *)(void *)q->timers.ptr;
}

static size_t count_of(const struct queue_service *q)
{
    return q->timers.len / sizeof(struct timer);
}

static void put(struct timer *timers, size_t place, struct timer timer)
{
    timers[place] = timer;
    timer.leading->timer_place = (uint32_t)place + 1;
}

// Puts `timer` into the hole at `place`, and moves it up or down to where it belongs.
static void sift(struct queue_service *q, size_t place, struct timer timer)
{
    struct timer *timers = timers_of(q);
    const size_t count = count_of(q);
    for (; place > 0 && timer.at < timers[(place - 1) / 2].at; place = (place - 1) / 2) {
        put(timers, place, timers[(place - 1) / 2]);
    }
    for (size_t child = 2 * place + 1; child < count; child = 2 * place + 1) {
        child += child + 1 < count && timers[child + 1].at < timers[child].at;
        if (timers[child].at >= timer.at) {
            break;
        }
        put(timers, place, timers[child]);
        place = child;
    }
    put(timers, place, timer);
}

void queue_timer_set(struct queue_leading *l, uint64_t at)
{
    struct queue_service *q = l->replica->service;
    if (at != UINT64_MAX) {
        if (l->timer_place == 0) {
            buf_extend(&q->timers, sizeof(struct timer));
            l->timer_place = (uint32_t)count_of(q);
        }
        sift(q, l->timer_place - 1, (struct timer){.at = at, .leading = l});
    } else if (l->timer_place != 0) {
        const size_t place = l->timer_place - 1;
        l->timer_place = 0;
        q->timers.len -= sizeof(struct timer);
        if (place < count_of(q)) {
            sift(q, place, timers_of(q)[count_of(q)]);
        }
    }
}

uint64_t queue_timers_next(const struct queue_service *q)
{
    return count_of(q) > 0 ? timers_of(q)[0].at : UINT64_MAX;
}

void queue_timers_fire(struct queue_service *q, uint64_t now)
{
    while (queue_timers_next(q) <= now) {
        struct queue_leading *l = timers_of(q)[0].leading;
        queue_timer_set(l, UINT64_MAX);
        queue_replica_mark(l->replica);
    }
}
