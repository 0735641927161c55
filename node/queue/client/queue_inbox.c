// SPDX-License-Identifier: Apache-2.0
// The session's side of the byte credit (wire/queue_grants.h): grants, offers, and the deliveries that were
// on their way when their owner paused.
//
// Such a delivery waits here as if it were still on its way, and is checked only when it is passed on. The
// leader is not resumed before all have been. They and the accepted offers are charged to BUDGET_OUTPUT,
// whose free part is what a grant reports.
//
// A full connection would still take them, but nothing can overtake them there. So they stay here, where a
// quiet queue can, until that budget is tight. They then go to the connection, which can spill them to disk.
#include "node/base/budget_grant.h"
#include "node/queue/wire/queue_parts.h"
#include <stdlib.h>

enum { ACCEPTED_WINDOWS = 4 };  // So a slow sender ties up little more memory than it has credit for.

enum {
    QUIET_FIRST_BYTES = 256 << 10,  // Quiet sessions go first with at most half of a connection's new room.
    HAND_OVER_BYTES = 4 << 20,      // The deferred deliveries that one turn gives to full connections.
};

struct kept_delivery {
    struct list link;
    uint64_t before, charged;
    struct queue_message message;
    struct block *block;  // Holds a large body. Everything else is in `bytes`.
    uint8_t bytes[];
};

static struct budget *budget_of(const struct queue_client_consumer *c)
{
    return c->inbox.session->service->config.budget;
}

static uint64_t free_bytes(const struct queue_service *q)
{
    return budget_window(q->config.budget, BUDGET_OUTPUT, UINT64_MAX);
}

// A worker can have thousands of sessions that only publish, and those need no inbox.
static void make_inbox(struct queue_session *s)
{
    if (s->inbox) {
        return;
    }
    s->inbox = mem_zalloc(sizeof(*s->inbox));
    s->inbox->session = s;
    list_init(&s->inbox->in_sender);
    list_init(&s->inbox->resumed);
    list_init(&s->inbox->deferring);
    list_init(&s->inbox->consumers);
}

static struct queue_sender *sender_of(struct queue_session *s)
{
    make_inbox(s);
    if (!s->inbox->sender) {
        s->inbox->sender = queue_grants_sender(&s->service->grants, s->place.lane);
    }
    return s->inbox->sender;
}

static void mark_sender(struct queue_session *s)
{
    s->service->wants_turn = true;
    if (list_is_empty(&s->inbox->sender->due)) {
        list_add_tail(&s->service->grants.due, &s->inbox->sender->due);
    }
}

static void await_resume(struct queue_client_consumer *c)
{
    if (list_is_empty(&c->inbox.in_session)) {
        list_add_tail(&c->inbox.session->inbox->consumers, &c->inbox.in_session);
    }
}

// ---- grants ----

void queue_inbox_read(struct queue_session *s, enum queue_credit credit, uint64_t bytes)
{
    struct queue_sender *from = sender_of(s);
    s->inbox->read_bytes[credit] += bytes;
    from->read_bytes += bytes;
    if (list_is_empty(&s->inbox->in_sender)) {
        list_add_tail(&from->sessions, &s->inbox->in_sender);
    }
    if (from->read_bytes >= QUEUE_GRANT_BYTES) {
        mark_sender(s);
    }
}

static void send_item(struct queue_session *s, enum queue_item_type type, const void *body, size_t len)
{
    const size_t at = queue_lane_begin(s->place.lane, type, s->link->group, s->id, s->attach);
    buf_bytes(&s->place.lane->out, body, len);
    queue_lane_end(s->place.lane, at);
}

static void send_grants(struct queue_sender *from)
{
    from->read_bytes = 0;
    for (struct list *item; (item = list_pop(&from->sessions));) {
        struct queue_session *s = list_entry(item, struct queue_session_inbox, in_sender)->session;
        struct queue_grant_wire w = {.free_bytes = free_bytes(s->service)};
        memcpy(w.read_bytes, s->inbox->read_bytes, sizeof(w.read_bytes));
        memset(s->inbox->read_bytes, 0, sizeof(s->inbox->read_bytes));
        if (s->is_pause_dirty && s->state == SESSION_ATTACHED) {
            queue_session_send_pause(s);
        }
        send_item(s, QUEUE_ITEM_GRANT, &w, sizeof(w));
    }
}

// ---- offers ----

static void end_offer(struct queue_client_consumer *c)
{
    struct queue_consumer_inbox *in = &c->inbox;
    if (in->offer == OFFER_ACCEPTED) {
        budget_end_grant(budget_of(c), in->offer_bytes);
        if (in->session->inbox->sender) {
            in->session->inbox->sender->accepted_bytes -= in->offer_bytes;
            mark_sender(in->session);
        }
    }
    budget_leave(&in->waiter);
    in->offer = OFFER_NONE;
    in->offer_number = 0;
}

static bool ask_owner(struct queue_client_consumer *c)
{
    struct queue_consumer_inbox *in = &c->inbox;
    assert(in->offer == OFFER_DUE);
    if (!list_is_empty(&in->deliveries) || !queue_session_takes(in->session, in->offer_bytes)) {
        return false;
    }
    in->offer = OFFER_ACCEPTED;
    budget_grant(budget_of(c), in->offer_bytes);
    return true;
}

static void answer_offer(struct queue_client_consumer *c)
{
    struct queue_session *s = c->inbox.session;
    if (s->is_paused || !ask_owner(c)) {
        await_resume(c);
        return;
    }
    s->inbox->sender->accepted_bytes += c->inbox.offer_bytes;
    const struct queue_offer_wire w = {.number = c->inbox.offer_number, .consumer = c->id};
    send_item(s, QUEUE_ITEM_ACCEPT, &w, sizeof(w));
}

static bool takes_offers(const struct queue_service *q, const struct queue_sender *from)
{
    return from->accepted_bytes < ACCEPTED_WINDOWS * queue_window_for(free_bytes(q));
}

static void line_up_offer(struct budget_waiter *w)
{
    struct queue_client_consumer *c = container_of(w, struct queue_client_consumer, inbox.waiter);
    struct queue_sender *from = sender_of(c->inbox.session);
    assert(c->inbox.offer == OFFER_IN_LINE);
    if (budget_line_admits(&from->offers, takes_offers(c->inbox.session->service, from), w, line_up_offer)) {
        c->inbox.offer = OFFER_DUE;
        answer_offer(c);
    }
}

bool queue_inbox_offer(struct queue_session *s, const struct queue_offer_wire *w)
{
    struct queue_client_consumer *c = map_get(&s->consumers, w->consumer);
    if (!c || s->is_closing) {
        return false;
    }
    end_offer(c);
    if (w->number == 0) {
        return false;
    }
    c->inbox.offer_number = w->number;
    c->inbox.offer_bytes = w->bytes;
    c->inbox.offer = s->place.lane ? OFFER_IN_LINE : OFFER_DUE;
    if (s->place.lane) {
        line_up_offer(&c->inbox.waiter);
    } else if (!ask_owner(c)) {
        end_offer(c);
    }
    return c->inbox.offer == OFFER_ACCEPTED;
}

// ---- deliveries ----

static void copy_span(uint8_t **to, struct span *s)
{
    if (s->len > 0) {
        s->ptr = memcpy(*to, s->ptr, s->len);
        *to += s->len;
    }
}

bool queue_inbox_defers(const struct queue_session *s)
{
    return s->is_paused && !s->is_closing && !budget_is_tight(s->service->config.budget, BUDGET_OUTPUT);
}

static void keep(struct queue_client_consumer *c, uint64_t before, const struct queue_message *m)
{
    struct block *block = block_of(m->body);
    const size_t head = sizeof(struct kept_delivery) + m->exchange.len + m->routing_key.len + m->header.len;
    struct kept_delivery *k = mem_alloc(head + (block ? 0 : m->body.len));
    *k = (struct kept_delivery){.before = before, .charged = head + m->body.len, .message = *m};
    uint8_t *at = k->bytes;
    copy_span(&at, &k->message.exchange);
    copy_span(&at, &k->message.routing_key);
    copy_span(&at, &k->message.header);
    if (block) {
        k->block = block_hold(block);
    } else {
        copy_span(&at, &k->message.body);
    }
    budget_charge(budget_of(c), BUDGET_OUTPUT, k->charged);
    list_add_tail(&c->inbox.deliveries, &k->link);
    await_resume(c);
    struct queue_session *s = c->inbox.session;
    s->inbox->kept_bytes += k->charged;
    if (queue_inbox_defers(s) && list_is_empty(&s->inbox->deferring)) {
        list_add_tail(&s->service->grants.deferring, &s->inbox->deferring);
    }
}

static struct kept_delivery *take_oldest(struct queue_client_consumer *c)
{
    struct kept_delivery *k = list_entry(list_pop(&c->inbox.deliveries), struct kept_delivery, link);
    budget_release(budget_of(c), BUDGET_OUTPUT, k->charged);
    return k;
}

static void kept_free(struct kept_delivery *k)
{
    block_release(k->block);
    free(k);
}

// Its memory was granted, so the owner is not asked about its size. A large one is better off with a
// full connection than here, because that can spill it to disk.
void queue_inbox_add(struct queue_client_consumer *c, uint64_t before, const struct queue_message *m)
{
    struct queue_session *s = c->inbox.session;
    const bool was_accepted = c->inbox.offer == OFFER_ACCEPTED && c->inbox.offer_number == m->number;
    if (c->inbox.offer_number == m->number) {
        end_offer(c);
    }
    if (!list_is_empty(&c->inbox.deliveries)) {
        keep(c, before, m);
    } else if (queue_client_awaits(s, c, before, m->number)) {
        const bool is_deferred = s->place.lane && !was_accepted && queue_inbox_defers(s);
        if (!is_deferred &&
            (queue_session_takes(s, 0) || (was_accepted && queue_session_takes(s, BUDGET_GRANTED)))) {
            queue_client_pass_on(s, c, m);
        } else {
            keep(c, before, m);
        }
    }
}

// Returns the size of the delivery.
static uint64_t pass_on_oldest(struct queue_session *s, struct queue_client_consumer *c)
{
    await_resume(c);
    struct kept_delivery *k = take_oldest(c);
    const uint64_t bytes = k->charged;
    if (queue_client_awaits(s, c, k->before, k->message.number)) {
        queue_client_pass_on(s, c, &k->message);
    }
    kept_free(k);
    return bytes;
}

static void pass_on_kept(struct queue_session *s)
{
    while (!s->is_paused && !list_is_empty(&s->inbox->consumers)) {
        struct queue_client_consumer *c =
            list_entry(list_pop(&s->inbox->consumers), struct queue_client_consumer, inbox.in_session);
        if (!list_is_empty(&c->inbox.deliveries)) {
            pass_on_oldest(s, c);
        } else if (c->inbox.offer == OFFER_DUE) {
            answer_offer(c);
            if (c->inbox.offer == OFFER_DUE) {
                break;
            }
        }
    }
}

// Gives a paused owner the deliveries that it takes. Returns their size.
static uint64_t hand_over(struct queue_session *s)
{
    uint64_t bytes = 0;
    struct list done;
    list_init(&done);
    for (struct list *item; (item = list_pop(&s->inbox->consumers));) {
        struct queue_client_consumer *c = list_entry(item, struct queue_client_consumer, inbox.in_session);
        if (!list_is_empty(&c->inbox.deliveries) && queue_session_takes(s, 0)) {
            bytes += pass_on_oldest(s, c);
        } else {
            list_add_tail(&done, item);
        }
    }
    list_splice(&s->inbox->consumers, &done);
    return bytes;
}

static void stop_deferring(struct queue_service *q)
{
    uint64_t bytes = 0;
    while (!list_is_empty(&q->grants.deferring) && bytes < HAND_OVER_BYTES) {
        struct list *item = list_pop(&q->grants.deferring);
        bytes += hand_over(list_entry(item, struct queue_session_inbox, deferring)->session);
    }
    q->wants_turn |= !list_is_empty(&q->grants.deferring);
}

// ---- resuming ----

void queue_inbox_resume(struct queue_session *s)
{
    make_inbox(s);
    s->service->wants_turn = true;
    if (list_is_empty(&s->inbox->resumed)) {
        list_add_tail(&s->service->grants.resumed, &s->inbox->resumed);
    }
}

struct resumed_session {
    struct queue_session *session;
    uint64_t backlog;  // What waits for it here, or at a leader on this worker.
    bool is_resumed;
};

static int compare_served(const void *left, const void *right)
{
    const struct queue_session *a = ((const struct resumed_session *)left)->session;
    const struct queue_session *b = ((const struct resumed_session *)right)->session;
    if (a->inbox->served != b->inbox->served) {
        return a->inbox->served < b->inbox->served ? -1 : 1;
    }
    return (a->id.counter > b->id.counter) - (a->id.counter < b->id.counter);
}

static int compare_backlogs(const void *left, const void *right)
{
    const struct resumed_session *a = left, *b = right;
    if (a->backlog != b->backlog) {
        return a->backlog < b->backlog ? -1 : 1;
    }
    return compare_served(left, right);
}

static void resume_leader(struct resumed_session *one)
{
    struct queue_session *s = one->session;
    if (!one->is_resumed && !s->is_paused && s->state == SESSION_ATTACHED) {
        one->is_resumed = true;
        s->inbox->kept_bytes = 0;
        queue_session_send_pause(s);
    }
}

// The smallest backlogs go first. Their sum is limited, so that they leave room for the others.
static void resume_quiet(struct resumed_session *all, size_t count)
{
    qsort(all, count, sizeof(*all), compare_backlogs);
    uint64_t sum = 0;
    for (struct resumed_session *one = all; one < all + count; one++) {
        sum += one->backlog;
        if (one->backlog > QUEUE_QUIET_BYTES || sum > QUIET_FIRST_BYTES) {
            return;
        }
        if (one->backlog > 0) {
            pass_on_kept(one->session);
            resume_leader(one);
        }
    }
}

// The first session of a connection may fill it again, so the quiet ones go first, and then those that have
// waited longest. What has arrived already goes before anything new is asked for. No callback frees a
// session.
static void resume_sessions(struct queue_service *q)
{
    struct buf storage = {0};
    for (struct list *item; (item = list_pop(&q->grants.resumed));) {
        struct queue_session *s = list_entry(item, struct queue_session_inbox, resumed)->session;
        const uint64_t backlog = s->inbox->kept_bytes + (s->server ? queue_turns_backlog(s->server) : 0);
        const struct resumed_session one = {.session = s, .backlog = backlog};
        buf_bytes(&storage, &one, sizeof(one));
    }
    struct resumed_session *all = (void *)storage.ptr;
    const size_t count = storage.len / sizeof(*all);
    // While memory is tight, connections have smaller windows, which the quiet sessions alone could fill.
    if (count > 1 && !budget_is_tight(q->config.budget, BUDGET_OUTPUT)) {
        resume_quiet(all, count);
    }
    if (count > 1) {
        qsort(all, count, sizeof(*all), compare_served);
    }
    for (size_t i = 0; i < count; i++) {
        pass_on_kept(all[i].session);
    }
    for (size_t i = 0; i < count; i++) {
        resume_leader(&all[i]);
    }
    buf_deinit(&storage);
}

void queue_inbox_turn(struct queue_service *q)
{
    if (!list_is_empty(&q->grants.resumed)) {
        resume_sessions(q);
    }
    if (!list_is_empty(&q->grants.deferring) && budget_is_tight(q->config.budget, BUDGET_OUTPUT)) {
        stop_deferring(q);
    }
    for (struct list *item; (item = list_pop(&q->grants.due));) {
        struct queue_sender *from = list_entry(item, struct queue_sender, due);
        send_grants(from);
        while (takes_offers(q, from) && !budget_line_is_empty(&from->offers)) {
            budget_line_wake(&from->offers);
        }
    }
}

// ---- life ----

void queue_inbox_init_consumer(struct queue_session *s, struct queue_client_consumer *c)
{
    make_inbox(s);
    c->inbox.session = s;
    list_init(&c->inbox.in_session);
    list_init(&c->inbox.deliveries);
}

void queue_inbox_clear(struct queue_client_consumer *c)
{
    while (!list_is_empty(&c->inbox.deliveries)) {
        kept_free(take_oldest(c));
    }
}

void queue_inbox_close(struct queue_client_consumer *c)
{
    queue_inbox_clear(c);
    end_offer(c);
    list_remove(&c->inbox.in_session);
}

void queue_inbox_close_all(struct queue_session *s)
{
    struct queue_client_consumer *c;
    for (uint32_t pos = 0; (c = map_next(&s->consumers, &pos, NULL, NULL));) {
        queue_inbox_close(c);
    }
}

void queue_inbox_reset(struct queue_session *s)
{
    if (!s->inbox) {
        return;
    }
    queue_inbox_close_all(s);
    list_remove(&s->inbox->in_sender);
    list_remove(&s->inbox->resumed);
    list_remove(&s->inbox->deferring);
    s->inbox->kept_bytes = 0;
    memset(s->inbox->read_bytes, 0, sizeof(s->inbox->read_bytes));
    s->inbox->sender = NULL;
}
