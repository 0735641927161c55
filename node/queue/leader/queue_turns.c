// SPDX-License-Identifier: Apache-2.0
// Which consumer may read and send next: the leader's side of the byte credit (wire/queue_grants.h).
//
// The consumers of one receiving worker take turns at its credit. A turn is an eighth of the window and at
// most the lane's burst, or one message. It lasts through a read from disk, so whatever is read for it is
// sent as soon as the read ends, and the credit also bounds what is being read. On this worker only such
// turns use credit, because a delivery is passed on in the same call.
//
// A paused session on another worker is still sent a backlog that is small, up to QUEUE_QUIET_BYTES in one
// pause. It would otherwise be resumed only behind all that the busy queues of its connection have sent.
//
// Invariant: a receiver's `used` is the sum of its servers' `unread` and of the turns that are waiting.
#include "node/queue/leader/queue_leader.h"

enum {
    TURNS_PER_WINDOW = 8,
    UNASKED_PARTS = 8,  // A large message needs no offer if the receiver has memory for so many of its size.
};

static uint64_t window_of(const struct queue_receiver *to)
{
    return queue_window_for(to->free_bytes);
}

static uint64_t turn_bytes(const struct queue_receiver *to)
{
    const uint64_t bytes = window_of(to) / TURNS_PER_WINDOW;
    return to->lane ? min_u64(bytes, queue_lane_burst(to->lane)) : bytes;
}

static bool has_room(const struct queue_receiver *to, enum queue_credit credit)
{
    return to->used[credit] < (credit == QUEUE_CREDIT_LARGE ? 2 : 1) * window_of(to);
}

static void give_back(struct queue_receiver *to, enum queue_credit credit, uint64_t bytes)
{
    assert(to->used[credit] >= bytes);
    to->used[credit] -= bytes;
}

// ---- offers ----

static bool needs_offer(const struct queue_server *v, uint64_t bytes)
{
    if (bytes < QUEUE_LARGE_DELIVERY_BYTES) {
        return false;
    }
    return v->local || bytes > v->receiver->free_bytes / UNASKED_PARTS;
}

static void send_offer(struct queue_server_consumer *c, uint64_t number, uint64_t bytes)
{
    struct queue_server *v = c->server;
    const struct queue_offer_wire w = {.number = number, .bytes = (uint32_t)bytes, .consumer = c->fsm->id};
    if (v->local) {
        c->turn.is_accepted = queue_inbox_offer(v->local, &w);
        c->turn.offered = c->turn.is_accepted ? number : 0;
        return;
    }
    c->turn.offered = number;
    c->turn.is_accepted = false;
    const size_t at = queue_lane_begin(v->lane, QUEUE_ITEM_OFFER, v->replica->group, v->id, v->attach);
    buf_bytes(&v->lane->out, &w, sizeof(w));
    queue_lane_end(v->lane, at);
}

void queue_turn_offer(struct queue_server_consumer *c, uint64_t number, uint64_t bytes)
{
    const struct queue_server *v = c->server;
    if (c->turn.offered == number) {
        return;
    }
    if (c->turn.offered != 0) {
        send_offer(c, 0, 0);
    }
    if (!v->local && c->turn.state == TURN_NONE && needs_offer(v, bytes)) {
        send_offer(c, number, bytes);
    }
}

// ---- turns ----

static void on_turn(struct budget_waiter *w)
{
    struct queue_server_consumer *c = container_of(w, struct queue_server_consumer, turn.waiter);
    queue_deliver_wake(c);
    if (c->server->receiver->resumed == c) {
        c->server->receiver->resumed = NULL;
    }
    if (!budget_is_waiting(w)) {
        budget_leave(w);
    }
}

// The least credit with which a message may be sent.
static enum queue_credit credit_for(const struct queue_server *v, uint64_t bytes, bool is_on_disk)
{
    if (v->local && !is_on_disk) {
        return QUEUE_CREDIT_MEMORY;
    }
    if (bytes >= QUEUE_LARGE_DELIVERY_BYTES) {
        return QUEUE_CREDIT_LARGE;
    }
    return is_on_disk ? QUEUE_CREDIT_DISK : QUEUE_CREDIT_MEMORY;
}

// The consumer's deliveries from `number` on, if all had the size of that one.
static uint64_t backlog_from(const struct queue_server_consumer *c, uint64_t number, uint64_t bytes)
{
    return max_u64(bytes, 1) * (c->fsm->next_number > number ? c->fsm->next_number - number : 1);
}

uint64_t queue_turns_backlog(const struct queue_server *v)
{
    uint64_t sum = 0;
    for (struct list *item = v->consumers.next; item != &v->consumers; item = item->next) {
        const struct queue_server_consumer *c = list_entry(item, struct queue_server_consumer, link);
        const struct queue_unsettled *u = queue_fsm_next(c->fsm, c->cursor);
        if (u) {
            sum += backlog_from(c, u->number, queue_fsm_size(v->replica->fsm, u->ref));
        }
    }
    return sum;
}

static bool passes_pause(const struct queue_server *v, uint64_t backlog)
{
    if (v->local || v->receiver->free_bytes < QUEUE_FIRST_FREE_BYTES) {
        return false;
    }
    return v->quiet_bytes + backlog <= QUEUE_QUIET_BYTES;
}

// A consumer that has just had a turn goes to the end of the line, even if the line is empty.
static bool begin_turn(struct queue_server_consumer *c, enum queue_credit credit, bool is_accepted,
                       uint64_t backlog)
{
    struct queue_server *v = c->server;
    struct queue_receiver *to = v->receiver;
    const bool has_had_turn = c->turn.state != TURN_NONE;
    queue_turn_end(c);
    const bool is_paused = v->is_paused && !is_accepted && to->resumed != c;
    if (is_paused && !passes_pause(v, backlog)) {
        return false;
    }
    // What follows a large message of its session travels behind it, and must not hold the credit of small
    // ones.
    if (v->unread[QUEUE_CREDIT_LARGE] >= QUEUE_LARGE_DELIVERY_BYTES) {
        credit = QUEUE_CREDIT_LARGE;
    }
    if (c->turn.credit != credit) {
        budget_leave(&c->turn.waiter);
        c->turn.credit = credit;
    }
    const bool may_begin = !has_had_turn && has_room(to, credit);
    if (!budget_line_admits(&to->lines[credit], may_begin, &c->turn.waiter, on_turn)) {
        if (list_is_empty(&to->awaited)) {
            list_add_tail(&v->replica->service->grants.awaited, &to->awaited);
        }
        v->replica->service->wants_turn |= has_had_turn;
        return false;
    }
    c->turn.state = TURN_SENDING;
    c->turn.has_lane = false;
    c->turn.left = is_paused ? min_u64(backlog, turn_bytes(to)) : turn_bytes(to);
    return true;
}

static void on_lane(struct budget_waiter *w)
{
    queue_deliver_wake(container_of(w, struct queue_server_consumer, turn.lane_wait));
}

// Deliveries share the lane to another node with the commands of this worker's sessions.
static bool lane_admits(struct queue_server_consumer *c, uint64_t number, uint64_t bytes)
{
    struct queue_server *v = c->server;
    const bool is_last = number + 1 >= c->fsm->next_number;
    if (v->lane->node == v->lane->lanes->node) {
        return true;
    }
    if (is_last && !queue_lane_is_sending(v->lane, QUEUE_ITEM_DELIVER, v->replica->group, v->id) &&
        queue_lane_lets_pass(v->lane, bytes)) {
        return true;
    }
    const bool fits = queue_lane_takes(v->lane, bytes, QUEUE_ITEM_DELIVER, v->replica->group, v->id);
    return queue_lane_admits(v->lane, fits, &c->turn.lane_wait, on_lane);
}

// On this worker, the owner is asked directly.
static bool owner_takes(struct queue_server_consumer *c, uint64_t number, uint64_t bytes)
{
    // While the memory for reads is tight, what was read for a consumer that has to wait would be dropped.
    const struct budget *budget = c->server->replica->service->config.budget;
    if (queue_inbox_defers(c->server->local) && !budget_is_tight(budget, BUDGET_QUEUE_READS)) {
        return false;
    }
    if (bytes < QUEUE_LARGE_DELIVERY_BYTES) {
        return queue_session_takes(c->server->local, bytes);
    }
    send_offer(c, number, bytes);
    return c->turn.is_accepted;
}

bool queue_turn_allows(struct queue_server_consumer *c, uint64_t number, uint64_t bytes, bool is_on_disk)
{
    struct queue_server *v = c->server;
    struct queue_turn *t = &c->turn;
    const bool is_accepted = t->offered == number && t->is_accepted;
    const bool was_granted = t->state == TURN_WAITING && bytes <= t->left;
    if (t->state == TURN_WAITING) {
        give_back(v->receiver, t->credit, t->left);
        t->state = TURN_SENDING;
    }
    if (!v->local && !is_accepted && !was_granted && (t->offered == number || needs_offer(v, bytes))) {
        return false;
    }
    const enum queue_credit credit = credit_for(v, bytes, is_on_disk);
    const bool goes_on = t->state == TURN_SENDING && t->left > 0 && credit <= t->credit;
    if (!goes_on && !begin_turn(c, credit, is_accepted, backlog_from(c, number, bytes))) {
        return false;
    }
    t->left = max_u64(t->left, bytes);
    if (v->local) {
        return is_accepted || owner_takes(c, number, bytes);
    }
    if (!t->has_lane && lane_admits(c, number, bytes)) {
        t->has_lane = true;
        // The burst may have shrunk while it waited.
        t->left = max_u64(min_u64(t->left, turn_bytes(v->receiver)), bytes);
        budget_leave(&t->lane_wait);
    }
    return t->has_lane;
}

void queue_turn_sent(struct queue_server_consumer *c, uint64_t bytes)
{
    assert(c->turn.state == TURN_SENDING);
    c->turn.left -= min_u64(c->turn.left, bytes);
    if (c->turn.offered == c->cursor) {
        c->turn.offered = 0;
    }
}

void queue_turn_wait(struct queue_server_consumer *c, uint64_t bytes)
{
    assert(c->turn.state == TURN_SENDING);
    c->turn.state = TURN_WAITING;
    c->turn.left = min_u64(c->turn.left, bytes);
    c->server->receiver->used[c->turn.credit] += c->turn.left;
}

void queue_turn_end(struct queue_server_consumer *c)
{
    if (c->turn.state == TURN_WAITING) {
        give_back(c->server->receiver, c->turn.credit, c->turn.left);
    }
    c->turn.state = TURN_NONE;
    budget_leave(&c->turn.lane_wait);
}

void queue_turn_forget(struct queue_server_consumer *c)
{
    queue_turn_end(c);
    budget_leave(&c->turn.waiter);
    if (c->server->receiver->resumed == c) {
        c->server->receiver->resumed = NULL;
    }
}

// ---- sessions ----

void queue_turns_detach(struct queue_server *v)
{
    for (enum queue_credit i = 0; i < QUEUE_CREDITS; i++) {
        give_back(v->receiver, i, v->unread[i]);
        v->unread[i] = 0;
    }
}

// The consumers keep their places in the lines.
void queue_turns_attach(struct queue_server *v)
{
    if (!v->receiver) {
        v->receiver = queue_grants_receiver(&v->replica->service->grants, v->id, v->lane);
    }
    queue_turns_detach(v);
    v->is_paused = false;
    v->quiet_bytes = 0;
    list_each(item, &v->consumers)
    {
        struct queue_server_consumer *c = list_entry(item, struct queue_server_consumer, link);
        queue_turn_end(c);
        c->turn.offered = 0;
    }
}

void queue_turns_spend(struct queue_server *v, enum queue_credit credit, uint64_t bytes)
{
    v->unread[credit] += bytes;
    v->receiver->used[credit] += bytes;
    if (v->is_paused) {
        v->quiet_bytes = (uint32_t)min_u64(v->quiet_bytes + bytes, QUEUE_QUIET_BYTES);
    }
}

// Other queues may fill the connection again at once. Its next pause is then right behind this item, so the
// consumers cannot wait for the replica's turn.
void queue_server_pause(struct queue_server *v, bool is_paused)
{
    v->is_paused = is_paused;
    if (is_paused) {
        return;
    }
    v->quiet_bytes = 0;
    // The first consumer may fill the connection, so they take turns at being first.
    if (!list_is_empty(&v->consumers)) {
        list_add_tail(&v->consumers, list_pop(&v->consumers));
    }
    list_each(item, &v->consumers)
    {
        struct queue_server_consumer *c = list_entry(item, struct queue_server_consumer, link);
        const uint64_t cursor = c->cursor;
        queue_deliver_wake(c);
        if (c->cursor == cursor && budget_is_waiting(&c->turn.waiter) && !v->receiver->resumed) {
            v->receiver->resumed = c;
        }
    }
}

static void take_grant(struct queue_server *v, const struct queue_grant_wire *w)
{
    v->receiver->free_bytes = w->free_bytes;
    for (enum queue_credit i = 0; i < QUEUE_CREDITS; i++) {
        const uint64_t bytes = min_u64(w->read_bytes[i], v->unread[i]);
        give_back(v->receiver, i, bytes);
        v->unread[i] -= bytes;
    }
}

static void take_acceptance(struct queue_server *v, const struct queue_offer_wire *w)
{
    struct queue_server_consumer *c = queue_server_consumer_find(v, w->consumer);
    if (c && c->turn.offered == w->number) {
        c->turn.is_accepted = true;
        queue_deliver_mark(c);
        queue_replica_mark(v->replica);
    }
}

bool queue_turns_item(struct queue_server *v, const struct queue_item *item)
{
    struct queue_grant_wire grant;
    struct queue_offer_wire offer;
    if (item->type == QUEUE_ITEM_GRANT && queue_item_copy(item, &grant, sizeof(grant))) {
        take_grant(v, &grant);
        return true;
    }
    if (item->type == QUEUE_ITEM_ACCEPT && queue_item_copy(item, &offer, sizeof(offer))) {
        take_acceptance(v, &offer);
        return true;
    }
    return false;
}

// ---- the lines ----

static bool is_due(const struct queue_receiver *to, enum queue_credit credit)
{
    return !budget_line_is_empty(&to->lines[credit]) && has_room(to, credit);
}

static uint64_t first_ticket(const struct budget_line *line)
{
    return list_entry(line->waiters.next, struct budget_waiter, link)->ticket;
}

// Whoever joins meanwhile waits for the next call, so that its session can pause before its next turn.
static void serve(struct queue_receiver *to)
{
    uint64_t last_tickets[QUEUE_CREDITS];
    for (int i = 0; i < QUEUE_CREDITS; i++) {
        last_tickets[i] = to->lines[i].tickets;
    }
    int woken = 0;
    for (int passed = 0; passed < QUEUE_CREDITS && woken < QUEUE_TURN_BATCH;) {
        const enum queue_credit credit = to->next_line;
        to->next_line = (credit + 1) % QUEUE_CREDITS;
        passed++;
        if (is_due(to, credit) && first_ticket(&to->lines[credit]) <= last_tickets[credit]) {
            budget_line_wake(&to->lines[credit]);
            passed = 0;
            woken++;
        }
    }
}

static bool has_waiters(const struct queue_receiver *to)
{
    for (int i = 0; i < QUEUE_CREDITS; i++) {
        if (!budget_line_is_empty(&to->lines[i])) {
            return true;
        }
    }
    return false;
}

void queue_turns_serve(struct queue_service *q)
{
    list_each(item, &q->grants.awaited)
    {
        struct queue_receiver *to = list_entry(item, struct queue_receiver, awaited);
        serve(to);
        if (!has_waiters(to)) {
            list_remove(item);
        }
    }
}

bool queue_turns_are_due(const struct queue_service *q)
{
    list_each(item, &q->grants.awaited)
    {
        for (enum queue_credit i = 0; i < QUEUE_CREDITS; i++) {
            if (is_due(list_entry(item, struct queue_receiver, awaited), i)) {
                return true;
            }
        }
    }
    return false;
}
