// SPDX-License-Identifier: Apache-2.0
// The time of a queue, with which its leader stamps commands, and the ticks that let time pass in an idle
// queue.
//
// The queue's time never falls, and under one leader it advances with that node's monotonic clock. So a wall
// clock that jumps neither expires nor holds a message. Wall clocks are used only to bridge the gap between
// two leaders. For that, ticks record how far the queue's time is from the wall clock. If a wall clock was
// once far ahead when a leader started, the queue's time stays that far ahead, and keeps advancing at the
// normal rate.
#include "node/queue/leader/queue_leader.h"

enum {
    // Wall clocks that differ by less than this count as equal.
    SKEW_MS = 1000,
    // Messages that expire in a steady flow share a tick with those of this long.
    TICK_INTERVAL_NS = 5 * QUEUE_NS_PER_MS,
    // A far deadline is approached in steps, so that nanoseconds cannot overflow.
    WAIT_MAX_MS = 24 * 3600 * 1000,
};

static int64_t monotonic_ms(const struct queue_replica *r)
{
    return (int64_t)(queue_service_now(r->service) / QUEUE_NS_PER_MS);
}

// The time can be read in four ways: from the wall clock as it is, or as it would be had nobody set it since
// this node started, and each with or without the recorded offset, which may come from another node's clock.
// The earliest reading that is not in the queue's past is the safe one: it may hold a message for longer, but
// does not expire one early.
void queue_clock_start(struct queue_replica *r)
{
    const int64_t stamp = queue_replica_state_stamp(r);
    const int64_t offset = queue_fsm_extra(queue_replica_state(r))->clock_offset_ms;
    const int64_t wall = host_time_ms(r->service->config.host),
                  steady = r->service->wall_base_ms + monotonic_ms(r);
    const int64_t readings[] = {wall, wall + offset, steady, steady + offset};
    int64_t now = INT64_MAX;
    for (size_t i = 0; i < sizeof(readings) / sizeof(readings[0]); i++) {
        now = readings[i] >= stamp - SKEW_MS && readings[i] < now ? readings[i] : now;
    }
    r->leading->clock_base_ms = (now > stamp && now != INT64_MAX ? now : stamp) - monotonic_ms(r);
}

int64_t queue_clock_now(const struct queue_replica *r)
{
    return r->leading->clock_base_ms + monotonic_ms(r);
}

static int64_t offset_of(const struct queue_replica *r)
{
    const int64_t offset = queue_clock_now(r) - host_time_ms(r->service->config.host);
    return offset > -SKEW_MS && offset < SKEW_MS ? 0 : offset;
}

enum rc queue_clock_tick(struct queue_replica *r, uint64_t now)
{
    struct queue_duties *d = queue_lead_duties(r);
    const int64_t offset = offset_of(r);
    d->ticked_at = now;
    return queue_lead_propose(r, QUEUE_COMMAND_TICK, span_of(&offset, sizeof(offset)), &d->tick_index);
}

uint64_t queue_clock_turn(struct queue_replica *r, uint64_t now)
{
    const struct queue_fsm *f = queue_replica_state(r);
    const int64_t messages_due = queue_fsm_due(f), pace_due = queue_pace_tick_due(r);
    const int64_t due = messages_due < pace_due ? messages_due : pace_due;
    if (due == INT64_MAX) {
        return UINT64_MAX;
    }
    const struct queue_duties *d = queue_lead_duties(r);
    if (d->tick_index > r->applied) {
        return UINT64_MAX;  // Applying it brings the next turn.
    }
    const int64_t wait_ms = due - queue_clock_now(r);
    const int64_t drift = offset_of(r) - queue_fsm_extra(f)->clock_offset_ms;
    if (wait_ms > 0 && drift > -2 * SKEW_MS && drift < 2 * SKEW_MS) {
        return now + (uint64_t)(wait_ms < WAIT_MAX_MS ? wait_ms : WAIT_MAX_MS) * QUEUE_NS_PER_MS;
    }
    const uint64_t allowed_at = d->ticked_at + TICK_INTERVAL_NS;
    if (now < allowed_at) {
        return allowed_at;
    }
    return queue_clock_tick(r, now) == RC_OK ? UINT64_MAX : now + TICK_INTERVAL_NS;
}
