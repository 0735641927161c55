// SPDX-License-Identifier: Apache-2.0
// Connections that have unfinished messages, and which of them may add to those.
//
// One that lacks memory waits in the line of the share that lacks it. Only finishing a message frees any of
// BUDGET_PARTIAL, so that line alone would never move. The connection with the oldest message therefore goes
// on beyond the share, and `partials` keeps all of them in order of age to find it.
#include "node/connection/parts.h"
#include <stdlib.h>

enum { TURN_BYTES = 1 << 20 };

static struct connection_partial *oldest(const struct connection_set *set)
{
    return list_is_empty(&set->partials) ? NULL
                                         : list_entry(set->partials.next, struct connection_partial, link);
}

// The account for which it has to wait, or BUDGET_KINDS.
static enum budget_kind lacking(const struct connection *c)
{
    const struct budget *b = c->set->budget;
    if (c->partial_charged >= BUDGET_WINDOW_MIN && budget_is_spent(b, BUDGET_PUBLISHES)) {
        return BUDGET_PUBLISHES;
    }
    return c->partial != oldest(c->set) && budget_is_spent(b, BUDGET_PARTIAL) ? BUDGET_PARTIAL : BUDGET_KINDS;
}

static void ask_for_room(struct budget_waiter *w)
{
    struct connection *c = container_of(w, struct connection_partial, waiter)->connection;
    const enum budget_kind kind = lacking(c);
    budget_leave(w);
    const bool may_go_on = kind == BUDGET_KINDS || budget_admits(c->set->budget, kind, w, ask_for_room);
    connection_set_pause(c, PAUSE_PARTIAL, !may_go_on);
}

static void wake_oldest(struct connection_set *set)
{
    struct connection_partial *p = oldest(set);
    if (p && budget_is_waiting(&p->waiter)) {
        ask_for_room(&p->waiter);
    }
}

static void begin(struct connection *c)
{
    c->partial = mem_alloc(sizeof(*c->partial));
    *c->partial = (struct connection_partial){.connection = c, .mark = connection_partial_length(c)};
    c->partial_checks = CONNECTION_MOVED;
    list_add_tail(&c->set->partials, &c->partial->link);
    connection_watch(c);
}

static void end(struct connection *c)
{
    const bool was_oldest = c->partial == oldest(c->set);
    list_remove(&c->partial->link);
    budget_leave(&c->partial->waiter);
    free(c->partial);
    c->partial = NULL;
    connection_set_pause(c, PAUSE_PARTIAL, false);
    if (was_oldest) {
        wake_oldest(c->set);
    }
}

void connection_charge_partial(struct connection *c, uint64_t bytes, bool has_grown)
{
    budget_set(c->set->budget, BUDGET_PARTIAL, &c->partial_charged, bytes);
    if (bytes > 0 && !c->partial) {
        begin(c);
    } else if (bytes == 0 && c->partial) {
        end(c);
    }
    if (has_grown && c->partial && !budget_is_waiting(&c->partial->waiter)) {
        ask_for_room(&c->partial->waiter);
    }
}

// What it has stays in memory, so the others may pass it only until the share is spent twice.
static bool may_yield(const struct connection *c)
{
    const struct budget_account *all = &c->set->budget->accounts[BUDGET_PARTIAL];
    return c->partial == oldest(c->set) && all->used / 2 < all->limit;
}

void connection_finish_partial(struct connection *c, uint64_t bytes)
{
    struct connection_partial *p = c->partial;
    p->finished += bytes;
    if (p->finished >= TURN_BYTES && may_yield(c)) {
        p->finished = 0;
        list_add_tail(&c->set->partials, list_pop(&c->set->partials));
        wake_oldest(c->set);
    }
}

void connection_yield_partial(struct connection *c)
{
    struct connection_set *set = c->set;
    if (!may_yield(c)) {
        return;
    }
    struct list waiting;
    list_init(&waiting);
    while (oldest(set) && (oldest(set)->connection->pauses & ~PAUSE_PARTIAL)) {
        list_add_tail(&waiting, list_pop(&set->partials));
    }
    list_splice(&set->partials, &waiting);
    if (c->partial != oldest(set)) {
        wake_oldest(set);
    }
}
