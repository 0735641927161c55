// SPDX-License-Identifier: Apache-2.0
// What the connections of one worker settle among themselves, whatever their protocols: who runs in the next
// turn, who may add to unfinished messages, and who is closed so that a starved one gets memory.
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
    list_init(&set->partials);
}

// ---- unfinished messages ----

// The oldest may always go on, because it makes room for the others.
static void resume_partials(struct connection_set *set)
{
    const bool is_spent = budget_is_spent(set->budget, BUDGET_PARTIAL);
    set->has_paused_partials = is_spent && !list_is_empty(&set->partials);
    list_each(item, &set->partials)
    {
        connection_set_pause(list_entry(item, struct connection, partial_link), PAUSE_PARTIAL, false);
        if (is_spent) {
            break;
        }
    }
}

// Messages from other nodes count too, and nothing announces that those have ended.
static bool may_resume_partials(const struct connection_set *set)
{
    if (!set->has_paused_partials || budget_is_spent(set->budget, BUDGET_PUBLISHES)) {
        return false;
    }
    return list_is_empty(&set->partials) || !budget_is_spent(set->budget, BUDGET_PARTIAL) ||
           (list_entry(set->partials.next, struct connection, partial_link)->pauses & PAUSE_PARTIAL);
}

void connection_charge_partial(struct connection *c, uint64_t bytes, bool has_grown)
{
    struct connection_set *set = c->set;
    const bool has_shrunk = bytes < c->partial_charged, is_new = c->partial_charged == 0;
    budget_set(set->budget, BUDGET_PARTIAL, &c->partial_charged, bytes);
    if (is_new) {
        c->partial_mark = connection_partial_length(c);
        c->partial_checks = CONNECTION_MOVED;
    }
    if (bytes == 0) {
        list_remove(&c->partial_link);
        connection_set_pause(c, PAUSE_PARTIAL, false);
    } else if (is_new) {
        list_add_tail(&set->partials, &c->partial_link);
        connection_watch(c);
    }
    if (has_shrunk && set->has_paused_partials) {
        resume_partials(set);
    }
    if (!has_grown) {
        return;
    }
    const bool is_oldest = set->partials.next == &c->partial_link;
    if ((bytes >= BUDGET_WINDOW_MIN && budget_is_spent(set->budget, BUDGET_PUBLISHES)) ||
        (!is_oldest && budget_is_spent(set->budget, BUDGET_PARTIAL))) {
        set->has_paused_partials = true;
        connection_set_pause(c, PAUSE_PARTIAL, true);
    }
}

// What waits for its queue stays in memory, so the others may pass it only until the share is spent twice.
void connection_yield_partial(struct connection *c)
{
    struct connection_set *set = c->set;
    const struct budget_account *all = &set->budget->accounts[BUDGET_PARTIAL];
    if (set->partials.next != &c->partial_link || all->used / 2 >= all->limit) {
        return;
    }
    struct list waiting;
    list_init(&waiting);
    while (!list_is_empty(&set->partials) &&
           (list_entry(set->partials.next, struct connection, partial_link)->pauses & ~PAUSE_PARTIAL)) {
        list_add_tail(&waiting, list_pop(&set->partials));
    }
    list_splice(&set->partials, &waiting);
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
    if (waiting == 0 || c->stuck_checks == CONNECTION_MOVED || taken >= BUDGET_WINDOW_MIN ||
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

static void close_stuck(struct connection_set *set)
{
    const uint64_t now = clock_mono_ns(set->clock);
    if (now < set->stuck_check_at) {
        return;
    }
    set->stuck_check_at = now + CONNECTION_CHECK_MS * NS_PER_MS;
    struct list all;
    list_init(&all);
    list_splice(&all, &set->holding);
    for (struct list *item; (item = list_pop(&all));) {
        list_add_tail(&set->holding, item);
        close_if_stuck(list_entry(item, struct connection, holding_link));
    }
}

// ---- the turn ----

void connection_set_turn(struct connection_set *set)
{
    if (set->may_have_starved) {
        connection_set_feed(set);
    }
    if (!budget_is_spent(set->budget, BUDGET_OUTPUT)) {
        set->is_memory_wanted = false;
    } else if (needs_memory(set)) {
        close_stuck(set);
    }
    if (may_resume_partials(set)) {
        resume_partials(set);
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
    if (!list_is_empty(&set->due) || may_resume_partials(set) || connection_set_can_feed(set)) {
        return 0;
    }
    if (!needs_memory(set)) {
        return UINT64_MAX;
    }
    return budget_is_spent(set->budget, BUDGET_OUTPUT) ? set->stuck_check_at : 0;
}
