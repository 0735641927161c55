// SPDX-License-Identifier: Apache-2.0
// Deadlines of groups. Only a group that has one is in the heap, so an idle group costs nothing.
//
// In an election of a hundred thousand groups, every step of every engine moves its group's deadline, nearly always
// to a later time. A deadline that moves to a later time, or goes away, therefore leaves the heap as it is, and the
// timer is corrected when it is due. So the heap's next time may be early by a turn that finds nothing due.
#include "consensus/host/host_core.h"

void host_timer_remove(struct group *g)
{
    g->deadline = UINT64_MAX;
    timer_cancel(&g->host->timers, &g->timer);
}

void host_timer_set(struct group *g, uint64_t deadline)
{
    g->deadline = deadline;
    timer_set_if_earlier(&g->host->timers, &g->timer, deadline);
}

struct group *host_timer_due(struct host *h, uint64_t now)
{
    for (struct timer *t; (t = timer_heap_first_due(&h->timers, now)) != NULL;) {
        struct group *g = container_of(t, struct group, timer);
        if (g->deadline <= now) {
            return g;
        }
        timer_set(&h->timers, t, g->deadline);
    }
    return NULL;
}
