// SPDX-License-Identifier: Apache-2.0
// Memory for large deliveries while BUDGET_OUTPUT is spent.
//
// Spilling takes a moment, and very many slow clients hold the whole share with small amounts that are not
// spilled. So each size class has a small reserve beyond it, with a line of its own. Only a connection whose
// earlier output has left this machine may use the reserve. What it takes counts against the reserve until
// it is sent or on disk, so the line moves at the pace of the disk, however slow the clients in it are.
#include "node/base/retry.h"
#include "node/connection/parts.h"
#include <stdlib.h>

enum { RESERVES_PER_SHARE = 16 };

// It is allocated apart, so that an idle connection stays small.
struct connection_claim {
    struct connection *connection;
    struct budget_waiter waiter;
    uint64_t look_at;  // While it waits for its socket to drain, which no event announces; or UINT64_MAX.
    uint64_t charged;  // To the reserve of `size_class`.
    uint64_t withheld_before;  // What it withheld when it took from the reserve, which does not count.
    uint8_t size_class;
    bool uses_reserve;
};

static bool has_room(const struct budget *b, uint8_t size_class)
{
    return !budget_is_spent(b, BUDGET_OUTPUT) ||
           b->reserve_used[size_class] < b->accounts[BUDGET_OUTPUT].limit / RESERVES_PER_SHARE;
}

static bool must_drain(const struct connection *c)
{
    return budget_is_spent(c->set->budget, BUDGET_OUTPUT) &&
           (connection_output_waiting(c) > BUDGET_WINDOW_MIN || connection_unsent(c) > BUDGET_WINDOW_MIN);
}

static void set_charge(struct connection_claim *claim, uint64_t bytes)
{
    claim->connection->set->budget->reserve_used[claim->size_class] += bytes - claim->charged;
    claim->charged = bytes;
}

uint64_t *connection_reserve(const struct connection *c)
{
    return c->claim && c->claim->uses_reserve ? &c->set->budget->reserve_used[c->claim->size_class] : NULL;
}

// What is too little to be spilled does not count. Any connection can have as much in small messages.
static uint64_t reserved_bytes(const struct connection *c)
{
    const uint64_t output = connection_output_waiting(c) - c->spilled_piece_bytes;
    const uint64_t withheld = connection_withheld_memory(c), before = c->claim->withheld_before;
    uint64_t bytes = output >= SPILL_PAGE_BYTES ? output : 0;
    if (withheld >= before + CONNECTION_LARGE_BYTES) {
        bytes += withheld - before;
    }
    return bytes;
}

void connection_charge_reserve(struct connection *c)
{
    struct connection_claim *claim = c->claim;
    claim->uses_reserve = claim->uses_reserve && budget_is_spent(c->set->budget, BUDGET_OUTPUT);
    set_charge(claim, claim->uses_reserve ? reserved_bytes(c) : 0);
}

static struct connection_claim *claim_of(struct connection *c)
{
    if (!c->claim) {
        c->claim = mem_alloc(sizeof(*c->claim));
        *c->claim = (struct connection_claim){.connection = c, .look_at = UINT64_MAX};
    }
    return c->claim;
}

static void use_reserve(struct connection *c, uint8_t size_class)
{
    set_charge(claim_of(c), 0);
    c->claim->size_class = size_class;
    c->claim->uses_reserve = true;
    c->claim->withheld_before = connection_withheld_memory(c);
    connection_want_memory(c);
    connection_charge_reserve(c);
}

void connection_end_claim(struct connection *c)
{
    if (c->claim) {
        set_charge(c->claim, 0);
        budget_leave(&c->claim->waiter);
        free(c->claim);
        c->claim = NULL;
    }
}

bool connection_is_starved(const struct connection *c)
{
    return c->claim && (budget_is_waiting(&c->claim->waiter) || c->claim->look_at != UINT64_MAX);
}

// ---- waiting for the socket ----

// The pause is as long as the socket has taken nothing, so a quick reader hardly waits.
static void look_later(struct connection *c)
{
    const uint64_t now = connection_now(c);
    const uint64_t pause = min_u64(now - c->sent_at, retry_longest_ns(RETRY_FAILED));
    claim_of(c)->look_at = now + max_u64(pause, retry_shortest_ns(RETRY_POLL));
}

uint64_t connection_claim_deadline(const struct connection *c)
{
    return c->claim ? c->claim->look_at : UINT64_MAX;
}

void connection_check_drained(struct connection *c)
{
    if (must_drain(c)) {
        look_later(c);
    } else {
        c->claim->look_at = UINT64_MAX;
        connection_resume_if_room(c);
    }
}

// ---- waiting for the reserve ----

static void on_turn(struct budget_waiter *w)
{
    connection_resume_if_room(container_of(w, struct connection_claim, waiter)->connection);
}

static bool can_send(const struct connection *c)
{
    return c->state < CONNECTION_CLOSED && c->peer != PEER_GONE;
}

bool connection_claim_memory(struct connection *c, uint64_t bytes)
{
    const uint8_t size_class = budget_size_class(bytes);
    struct budget_line *line = &c->set->starved[size_class];
    const bool is_spent = budget_is_spent(c->set->budget, BUDGET_OUTPUT);
    if (connection_is_starved(c)) {
        return false;
    }
    if (!can_send(c) || (!is_spent && budget_line_is_empty(line))) {
        connection_end_claim(c);
        return !is_spent;
    }
    if (must_drain(c)) {
        look_later(c);
        connection_deadline_changed(c);
        return false;
    }
    if (!budget_line_admits(line, has_room(c->set->budget, size_class), &claim_of(c)->waiter, on_turn)) {
        c->set->may_have_starved = true;
        return false;
    }
    use_reserve(c, size_class);
    return true;
}

bool connection_has_memory_for(struct connection *c, uint64_t bytes)
{
    if (!budget_is_spent(c->set->budget, BUDGET_OUTPUT)) {
        return true;
    }
    const uint8_t size_class = budget_size_class(bytes);
    if (!can_send(c) || !has_room(c->set->budget, size_class) || must_drain(c)) {
        connection_want_memory(c);
        return false;
    }
    use_reserve(c, size_class);
    return true;
}

bool connection_set_can_feed(const struct connection_set *set)
{
    for (int i = 0; set->may_have_starved && i < BUDGET_SIZE_CLASSES; i++) {
        if (!budget_line_is_empty(&set->starved[i]) && has_room(set->budget, (uint8_t)i)) {
            return true;
        }
    }
    return false;
}

// One of each line in a turn, because each may use up the room again.
void connection_set_feed(struct connection_set *set)
{
    set->may_have_starved = false;
    for (int i = 0; i < BUDGET_SIZE_CLASSES; i++) {
        if (has_room(set->budget, (uint8_t)i)) {
            budget_line_wake(&set->starved[i]);
        }
        set->may_have_starved |= !budget_line_is_empty(&set->starved[i]);
    }
}
