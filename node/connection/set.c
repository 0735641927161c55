// SPDX-License-Identifier: Apache-2.0
// What the connections of one worker settle among themselves, whatever their protocols: who runs in the next
// turn, and who is closed for keeping memory or disk space that is needed.
#include "node/base/turn.h"
#include "node/connection/parts.h"

enum { RUNS_SLICE_MS = 4, RUNS_BETWEEN_LOOKS = 16 };

void connection_set_init(struct connection_set *set, struct budget *budget, const struct clock *clock)
{
    *set = (struct connection_set){.budget = budget, .clock = clock};
    list_init(&set->due);
    for (int i = 0; i < BUDGET_SIZE_CLASSES; i++) {
        budget_line_init(&set->starved[i]);
    }
    list_init(&set->holding);
    list_init(&set->spillable);
    list_init(&set->partials);
}

// ---- starved and stuck connections ----

void connection_want_memory(struct connection *c)
{
    c->set->is_memory_wanted = true;
}

static bool needs_memory(const struct connection_set *set)
{
    return set->is_memory_wanted || set->may_have_starved;
}

// A few bytes are no progress, because a kernel may take them without a reader.
static void close_if_stuck(struct connection *c)
{
    const uint32_t unsent = connection_unsent(c), sent = (uint32_t)c->sent_bytes - unsent;
    const size_t waiting = connection_output_waiting(c) + unsent;
    // With TLS or compression the kernel counts other bytes than we do, so `sent` may also fall.
    const int64_t taken = (int32_t)(sent - c->stuck_mark);
    const bool has_taken_all = waiting == 0 || (unsent == 0 && connection_awaits_disk(c));
    if (has_taken_all || c->stuck_checks == CONNECTION_MOVED || taken >= BUDGET_WINDOW_MIN ||
        taken <= -BUDGET_WINDOW_MIN) {
        c->stuck_mark = sent;
        c->stuck_checks = 0;
    } else if (++c->stuck_checks >= CONNECTION_STALL_CHECKS) {
        connection_end_for(c, CAUSE_STUCK);
        return;
    }
    // Deliveries that wait behind output are the output's fault.
    if (c->withheld_bytes < CONNECTION_LARGE_BYTES || waiting > BUDGET_WINDOW_MIN) {
        c->withheld_checks = 0;
    } else if (++c->withheld_checks >= CONNECTION_STALL_CHECKS) {
        c->withheld_checks = 0;
        connection_end_for(c, CAUSE_WITHHELD);
    }
}

static bool needs_disk_space(const struct connection_set *set)
{
    return set->spills && spills_crowd_disk(set->spills);
}

static void close_stuck_in(struct list *holders, bool is_for_memory)
{
    struct list all;
    list_init(&all);
    list_splice(&all, holders);
    for (struct list *item; (item = list_pop(&all));) {
        list_add_tail(holders, item);
        struct connection *c = list_entry(item, struct connection, holding_link);
        if (is_for_memory || c->spilled_piece_bytes + c->spilled_withheld_bytes > 0) {
            close_if_stuck(c);
        }
    }
}

// Without `is_for_memory`, it looks only at those that may hold disk space.
static void close_stuck(struct connection_set *set, bool is_for_memory)
{
    const uint64_t now = clock_mono_ns(set->clock);
    if (now < set->stuck_check_at) {
        return;
    }
    set->stuck_check_at = now + CONNECTION_CHECK_MS * NS_PER_MS;
    close_stuck_in(&set->holding, is_for_memory);
    close_stuck_in(&set->spillable, is_for_memory);
}

// ---- the turn ----

void connection_set_turn(struct connection_set *set)
{
    if (set->spills) {
        connection_set_spill(set);
    }
    if (set->may_have_starved) {
        connection_set_feed(set);
    }
    if (!budget_is_spent(set->budget, BUDGET_OUTPUT)) {
        set->is_memory_wanted = false;
    } else if (needs_memory(set)) {
        close_stuck(set, true);
    }
    if (needs_disk_space(set)) {
        close_stuck(set, false);
    }
    struct list due;
    list_init(&due);
    list_splice(&due, &set->due);
    struct turn_slice slice = {0};
    uint32_t count = 0;
    for (struct list *item; (item = list_pop(&due));) {
        connection_run(list_entry(item, struct connection, due_link));
        if (++count == RUNS_BETWEEN_LOOKS) {
            slice = turn_slice_begin(set->clock, RUNS_SLICE_MS);
        } else if (count % RUNS_BETWEEN_LOOKS == 0 && turn_slice_is_over(&slice, set->clock)) {
            break;
        }
    }
    list_splice(&due, &set->due);  // Those that were left out come first in the next turn.
    list_splice(&set->due, &due);
}

uint64_t connection_set_next(const struct connection_set *set)
{
    if (!list_is_empty(&set->due) || connection_set_can_feed(set) || connection_set_can_spill(set)) {
        return 0;
    }
    const uint64_t spill_at = set->spills ? spills_next(set->spills) : UINT64_MAX;
    if (!needs_memory(set)) {
        return needs_disk_space(set) ? min_u64(set->stuck_check_at, spill_at) : spill_at;
    }
    return budget_is_spent(set->budget, BUDGET_OUTPUT) ? min_u64(set->stuck_check_at, spill_at) : 0;
}
