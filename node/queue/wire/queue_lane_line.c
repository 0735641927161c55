// SPDX-License-Identifier: Apache-2.0
// Taking turns at a full lane (queue_lane.h).
//
// A sender whose turn has come fills the lane and goes to the end of the line. Those that lack only room in
// the runs have a line of their own, so that they do not hold up small items.
#include "node/queue/wire/queue_lane.h"

enum {
    LIGHT_BYTES = 16 << 10,   // A sender with no more than this outstanding may pass the line,
    PASSED_BYTES = 64 << 10,  // until so much has passed since anybody had a turn.
};

static bool takes(struct queue_lane *lane, size_t bytes)
{
    return queue_lane_takes(lane, bytes, QUEUE_ITEM_COMMANDS, 0, (struct queue_session_id){0});
}

// Whether it takes no item, however small.
static bool is_full(struct queue_lane *lane)
{
    return !takes(lane, 0);
}

bool queue_lane_admits(struct queue_lane *lane, bool has_room, struct budget_waiter *w, budget_wake_fn *wake)
{
    if (budget_is_waiting(w)) {
        return false;
    }
    const bool has_turn = lane->served == w || budget_line_is_empty(&lane->line);
    if (has_turn && has_room) {
        budget_leave(w);
        lane->passed_bytes = 0;
        return true;
    }
    struct budget_line *line = has_turn && !is_full(lane) ? &lane->run_line : &lane->line;
    if (lane->served != w || line != lane->served_line) {
        budget_leave(w);  // It keeps its place only in the line that has woken it in vain.
    }
    if (list_is_empty(&lane->crowded)) {
        list_add_tail(&lane->lanes->crowded, &lane->crowded);
    }
    return budget_line_admits(line, false, w, wake);
}

bool queue_lane_lets_pass(struct queue_lane *lane, uint64_t outstanding_bytes)
{
    if (outstanding_bytes > LIGHT_BYTES || lane->passed_bytes >= PASSED_BYTES) {
        return false;
    }
    if (!budget_line_is_empty(&lane->line) || is_full(lane)) {
        lane->passed_bytes += outstanding_bytes;
    }
    return true;
}

// A waiter whose own run is still long is passed over, and keeps its place.
static void serve(struct queue_lane *lane, struct budget_line *line)
{
    struct list passed;
    list_init(&passed);
    lane->served_line = line;
    while (!budget_line_is_empty(line) && !is_full(lane)) {
        const struct budget_waiter *first = list_entry(line->waiters.next, struct budget_waiter, link);
        if (first != lane->served) {
            lane->served = first;
            budget_line_wake(line);
        } else if (takes(lane, SIZE_MAX)) {
            list_add_tail(&passed, list_pop(&line->waiters));
        } else {
            break;  // There is no room for anybody's run.
        }
    }
    list_splice(&passed, &line->waiters);
    list_splice(&line->waiters, &passed);
    lane->served = NULL;
}

void queue_lanes_serve(struct queue_lanes *l)
{
    list_each(item, &l->crowded)
    {
        struct queue_lane *lane = list_entry(item, struct queue_lane, crowded);
        serve(lane, &lane->run_line);
        if (!is_full(lane)) {
            lane->served_run_sent = lane->link->run_sent;
        }
        serve(lane, &lane->line);
        if (budget_line_is_empty(&lane->line) && budget_line_is_empty(&lane->run_line)) {
            list_remove(item);
        }
    }
}

bool queue_lanes_can_serve(const struct queue_lanes *l)
{
    list_each(item, &l->crowded)
    {
        struct queue_lane *lane = list_entry(item, struct queue_lane, crowded);
        if (!budget_line_is_empty(&lane->line) && !is_full(lane)) {
            return true;
        }
        const bool has_moved = lane->link->run_sent != lane->served_run_sent;
        if (!budget_line_is_empty(&lane->run_line) && has_moved && takes(lane, SIZE_MAX)) {
            return true;
        }
    }
    return false;
}
