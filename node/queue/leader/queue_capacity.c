// SPDX-License-Identifier: Apache-2.0
// Consumer capacity: the share of recent time in which no ready message waited for a consumer to have room.
// The leader looks once in each of its turns, and computes only when that state changes.
#include "node/queue/fifo/queue_fsm_pace.h"
#include "node/queue/fifo/ready_form.h"
#include "node/queue/leader/queue_leader.h"
#include "node/queue/queue_measure.h"

// The average covers the time since the first consumer came, but no more than about this.
#define WINDOW_NS 10000000000ull

static double share_at(const struct queue_capacity *c, uint64_t now)
{
    const uint64_t all = now - c->began_at, window = all < WINDOW_NS ? all : WINDOW_NS;
    const uint64_t recent = now - c->changed_at;
    const double current = c->state == CAPACITY_FREE;
    return recent >= window ? current : c->share + (current - c->share) * (double)recent / (double)window;
}

void queue_capacity_note(struct queue_replica *r)
{
    const struct queue_fsm *f = queue_replica_state(r);
    struct queue_capacity *c = &r->leading->serving->capacity;
    uint8_t state = CAPACITY_NO_CONSUMER;
    if (f->busy && f->busy->attached_count > 0) {
        state = queue_fsm_has_deliverable(f) && f->ready_count > queue_ahead_count(r) ? CAPACITY_USED_UP
                                                                                      : CAPACITY_FREE;
        if (queue_fsm_has_pace(f) && (queue_pace_is_paused(f) || queue_pace_is_limiting(f))) {
            state = CAPACITY_FREE;  // It is not the consumers that the messages wait for.
        }
    }
    if (state != c->state) {
        const uint64_t now = queue_service_now(r->service);
        if (c->state == CAPACITY_NO_CONSUMER) {
            c->began_at = c->changed_at = now;
        }
        c->share = share_at(c, now);
        c->changed_at = now;
        c->state = state;
    }
}

uint64_t queue_capacity_of(struct queue_replica *r)
{
    if (!r->leading->serving) {
        return QUEUE_CAPACITY_NONE;
    }
    queue_capacity_note(r);
    const struct queue_capacity *c = &r->leading->serving->capacity;
    return c->state == CAPACITY_NO_CONSUMER
               ? QUEUE_CAPACITY_NONE
               : (uint64_t)(share_at(c, queue_service_now(r->service)) * QUEUE_CAPACITY_FULL + 0.5);
}
