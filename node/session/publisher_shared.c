// SPDX-License-Identifier: Apache-2.0
// Copying messages into a worker's shared queue sessions, within the budget and in slices
// (publisher_shared.h).
//
// None of a publisher's messages is further along its route than an older one, and only those with the same
// route are under way together. That keeps their order in every queue.
// When it switches from its own sessions, a fence makes it wait at each queue that has not applied what went
// the old way.
#include "node/base/block.h"
#include "node/base/minmax.h"
#include "node/session/publisher_parts.h"
#include <stdlib.h>

enum {
    // The work of a loop turn is counted in bytes, and a copy counts for at least COPY_WORK. So a turn makes
    // at most 16,384 copies, which take a few milliseconds here and some more in the queues.
    TURN_WORK = 8 << 20,
    COPY_WORK = 512,
    COPY_OVERHEAD_BYTES = 160,  // About what a session adds to each publish.
    // Unanswered copies. More would only wait in the logs of all replicas, until those read them back from
    // disk
    // and sessions time out. A publisher that is alone has two turns' worth, so that one is made while the
    // other
    // is synced. Several keep the worker busy in turn, and divide a smaller number.
    COPIES_ALONE_MAX = 32768,
    COPIES_SHARED_MAX = 12288,
    COPIES_EACH_MIN = 128,
    // Messages are gathered for routes with this many queues, and copied in batches of this size.
    GATHER_QUEUES_MIN = 9,
    GATHER_MESSAGE_BYTES_MAX = 4 << 10,
    BATCH_MESSAGES_MAX = 64,
    BATCH_BYTES_MAX = 64 << 10,
    SWEEP_SESSIONS_MAX = 2048,  // Closed in one turn.
    // A session takes about 2 kB here, 1 kB at its queue's leader and 0.5 kB on every replica. With one for
    // every so many bytes of the budget's limit, the unused ones are closed sooner.
    CROWDED_BYTES = 64 << 10,
};
#define SWEEP_NS 2000000000ull
#define CROWDED_SWEEP_NS 100000000ull

// A message until all its queues have answered.
struct outcome {
    struct publisher *publisher;
    uint64_t number;           // For the confirm; 0: none.
    uint64_t copy_bytes;       // What each copy adds to shared_sender.bytes.
    struct rate_payment paid;  // To be refunded to the rates; 0 bytes once a queue has stored it.
    uint32_t open;             // Copies without an answer, and one more until all are made.
    bool is_rejected;
    bool has_copy;     // Otherwise all its queues were deleted while it waited, and it is rejected too.
    bool is_unproven;  // As in struct publisher_route.
};

// How far a message has come on its route.
struct progress {
    struct outcome *outcome;
    struct shared_route *route;
    uint32_t next;       // The position of the first queue without a copy.
    uint32_t immediate;  // The queues from this position on get it with a delay.
    int64_t delay_ms;
};

struct waiting_message {
    struct list link;
    struct progress progress;  // It holds the route.
    struct queue_publish message;
    size_t bytes;
    struct span keys[];  // Then the marks of BCC, and the bytes of all spans.
};

// The messages that go along a route together with an older one.
struct batch {
    uint32_t count;
    struct waiting_message *messages[BATCH_MESSAGES_MAX - 1];
};

struct fence {
    uint64_t group;  // First: the key.
    struct shared_sender *sender;
    struct queue_wait wait;
};

// ---- outcomes -----------------------------------------------------------------------------------

static void outcome_release(struct outcome *o)
{
    if (--o->open > 0) {
        return;
    }
    struct publisher *p = o->publisher;
    if (o->number > 0 && !p->is_destroyed) {
        confirms_settle(&p->confirms, o->number, o->is_rejected || !o->has_copy);
        publisher_note_outcomes(p);
    }
    if (o->paid.bytes > 0) {
        publisher_refund(p, &o->paid);
    }
    free(o);
    if (--p->sender.open > 0) {
        return;
    }
    p->service->shared.senders--;
    if (p->is_destroyed && list_is_empty(&p->turn_link)) {
        list_add_tail(&p->service->destroyed, &p->turn_link);
    }
    for (struct list *item; (item = list_pop(&p->sender.waits));) {
        struct queue_wait *w = list_entry(item, struct queue_wait, link);
        w->done(w);
    }
}

void shared_copy_settled(uint64_t token, const struct publisher_queue *refuser)
{
    struct outcome *o = (struct outcome *)(uintptr_t)token;
    if (refuser) {
        o->is_rejected = true;
        publisher_tell_refused(o->publisher, o->number, refuser);
        stopped_queues_note_refusal(o->publisher, refuser);
    } else {
        o->paid.bytes = 0;
    }
    o->publisher->sender.bytes -= o->copy_bytes;
    o->publisher->sender.copies--;
    outcome_release(o);
}

bool shared_copy_is_rejected(uint64_t token, const struct publisher_queue *pq)
{
    const struct outcome *o = (const struct outcome *)(uintptr_t)token;
    return o->number != 0 && publisher_queue_rejects(pq, o->publisher);
}

// ---- fences -------------------------------------------------------------------------------------

static void fence_free(struct fence *f)
{
    list_remove(&f->wait.link);
    (void)map_remove(&f->sender->fences, f->group);  // The value is `f`.
    free(f);
}

static void fence_passed(struct queue_wait *w)
{
    fence_free(container_of(w, struct fence, wait));
}

static void fence_add(void *ctx, struct publisher_queue *pq)
{
    if (!publisher_queue_is_open(pq) || pq->settled == pq->published) {
        return;
    }
    struct fence *f = mem_alloc(sizeof(*f));
    *f = (struct fence){.group = pq->group, .sender = ctx, .wait.done = fence_passed};
    if (queue_session_sync(pq->session, &f->wait)) {
        map_put(&f->sender->fences, f->group, f);
    } else {
        free(f);
    }
}

// ---- copying ------------------------------------------------------------------------------------

static bool has_time(struct shared_sessions *all, const struct shared_sender *sender)
{
    const bool has_some = all->work < TURN_WORK && sender->work < all->work_each;
    all->is_interrupted |= !has_some;
    return has_some;
}

static bool has_room(const struct publisher *p)
{
    const struct shared_sender *sender = &p->sender;
    const uint32_t senders = p->service->shared.senders;
    const uint32_t share = senders > 1 ? COPIES_SHARED_MAX / senders : COPIES_ALONE_MAX;
    return (sender->copies < COPIES_EACH_MIN || sender->copies < share) &&
           sender->bytes < budget_window(p->service->budget, BUDGET_PUBLISHES, UINT64_MAX);
}

static bool may_copy(struct publisher *p, const struct publisher_queue *pq)
{
    const struct shared_sender *sender = &p->sender;
    return !pq->is_full && has_room(p) &&
           (map_count(&sender->fences) == 0 || !map_get(&sender->fences, pq->group)) &&
           has_time(&p->service->shared, sender);
}

// The publisher's own session with the queue counts while a fence waits for it.
static bool is_cut_off(struct publisher *p, const struct publisher_queue *pq)
{
    return p->service->cut_at != 0 &&
           (publisher_queue_rejects(pq, p) || publisher_queue_rejects(publisher_queue_find(p, pq->group), p));
}

static void copy(struct outcome *o, struct publisher_queue *pq, const struct queue_publish *m)
{
    struct publisher *p = o->publisher;
    const uint64_t work = o->copy_bytes > COPY_WORK ? o->copy_bytes : COPY_WORK;
    p->service->shared.work += work;
    p->sender.work += work;
    p->sender.bytes += o->copy_bytes;
    p->sender.copies++;
    o->open++;
    o->has_copy = true;
    publisher_queue_published(p, pq, queue_session_publish(pq->session, m), (uintptr_t)o);
    if (o->is_unproven) {
        pq->unproven = pq->published;
    }
}

// The queue has ended or is cut off, and gets no copy.
static void leave_out(struct outcome *o, const struct publisher_queue *pq)
{
    if (!pq->is_deleted || o->is_unproven) {
        o->is_rejected = true;
        o->publisher->is_cut_off |= pq->is_deleted;
        stopped_queues_note_refusal(o->publisher, pq);
    }
}

// Returns whether the message has reached the end of its route. Only then may its body have been destroyed.
static bool advance(struct progress *g, struct queue_publish m, struct block *block,
                    const struct batch *behind)
{
    struct publisher *p = g->outcome->publisher;
    const bool is_disposable = m.is_body_disposable;
    const uint32_t count = g->route->count;
    struct buf properties = {0};
    if (p->sender.turn != p->service->shared.turn) {
        p->sender.turn = p->service->shared.turn;
        p->sender.work = 0;
    }
    for (; g->next < count; g->next++) {
        struct publisher_queue *pq = g->route->queues[g->next];
        if (!publisher_queue_is_open(pq) || is_cut_off(p, pq)) {
            leave_out(g->outcome, pq);
            for (uint32_t i = 0; i < behind->count; i++) {
                leave_out(behind->messages[i]->progress.outcome, pq);
            }
            continue;
        }
        if (!may_copy(p, pq)) {
            break;
        }
        if (g->next >= g->immediate && properties.len == 0) {
            publisher_mark_delayed(&m, g->delay_ms, &properties);
        }
        m.is_body_disposable = is_disposable && g->next == count - 1;
        if (block) {
            block->is_disposable = m.is_body_disposable;
        }
        copy(g->outcome, pq, &m);
        for (uint32_t i = 0; i < behind->count; i++) {
            copy(behind->messages[i]->progress.outcome, pq, &behind->messages[i]->message);
        }
    }
    for (uint32_t i = 0; i < behind->count; i++) {
        behind->messages[i]->progress.next = g->next;
    }
    buf_deinit(&properties);
    return g->next == count;
}

// ---- waiting ------------------------------------------------------------------------------------

static size_t content_bytes(const struct queue_publish *m)
{
    size_t bytes = m->exchange.len + m->header.len + m->annotations.len + m->body.len + m->body_more.len;
    for (uint32_t i = 0; i < m->routing_keys_count; i++) {
        bytes += m->routing_keys[i].len;
    }
    return bytes;
}

// `to` has room for `s`, so it does not move.
static struct span keep(struct buf *to, struct span s)
{
    const size_t at = to->len;
    buf_span_bytes(to, s);
    return span_of(to->ptr + at, s.len);
}

static struct waiting_message *waiting_create(const struct progress *progress, const struct queue_publish *m)
{
    const uint32_t keys = m->routing_keys_count;
    const size_t tail = keys * sizeof(bool) + content_bytes(m);
    const size_t bytes = sizeof(struct waiting_message) + keys * sizeof(struct span) + tail;
    struct waiting_message *w = mem_alloc(bytes);
    *w = (struct waiting_message){.progress = *progress, .message = *m, .bytes = bytes};
    shared_route_hold(progress->route);
    struct buf to = {.ptr = (uint8_t *)&w->keys[keys], .cap = tail};
    w->message.bcc = m->bcc ? (const bool *)keep(&to, span_of(m->bcc, keys * sizeof(bool))).ptr : NULL;
    for (uint32_t i = 0; i < keys; i++) {
        w->keys[i] = keep(&to, m->routing_keys[i]);
    }
    w->message.routing_keys = w->keys;
    w->message.exchange = keep(&to, m->exchange);
    w->message.header = keep(&to, m->header);
    w->message.annotations = keep(&to, m->annotations);
    w->message.body = keep(&to, m->body);
    w->message.body_more = keep(&to, m->body_more);
    w->message.is_body_disposable = false;
    return w;
}

static void set_full(struct publisher *p, bool is_full)
{
    if (p->sender.is_full != is_full) {
        p->sender.is_full = is_full;
        publisher_count_full(p, is_full);
    }
}

static void waiting_add(struct publisher *p, struct waiting_message *w)
{
    budget_charge(p->service->budget, BUDGET_PUBLISHES, w->bytes);
    list_add_tail(&p->sender.messages, &w->link);
    p->sender.waiting_bytes += w->bytes;
    if (p->sender.waiting_count++ == 0) {
        list_add_tail(&p->service->shared.waiting, &p->sender.link);
        p->service->shared.waiting_count++;
    }
}

static void waiting_finish(struct publisher *p, struct waiting_message *w)
{
    struct outcome *o = w->progress.outcome;
    list_remove(&w->link);
    budget_release(p->service->budget, BUDGET_PUBLISHES, w->bytes);
    p->sender.waiting_bytes -= w->bytes;
    shared_route_release(w->progress.route);
    free(w);
    if (--p->sender.waiting_count == 0) {
        list_remove(&p->sender.link);
        p->service->shared.waiting_count--;
        set_full(p, false);
    }
    outcome_release(o);
}

static struct waiting_message *oldest(const struct publisher *p)
{
    const struct list *messages = &p->sender.messages;
    return list_is_empty(messages) ? NULL : list_entry(messages->next, struct waiting_message, link);
}

static uint64_t batch_bytes_max(const struct publisher *p)
{
    return budget_window(p->service->budget, BUDGET_PUBLISHES, BATCH_BYTES_MAX);
}

static void find_batch(const struct publisher *p, const struct waiting_message *first, struct batch *behind)
{
    const struct progress *lead = &first->progress;
    const uint64_t bytes_max = batch_bytes_max(p);
    uint64_t bytes = first->bytes;
    behind->count = 0;
    for (struct list *item = first->link.next;
         item != &p->sender.messages && behind->count < BATCH_MESSAGES_MAX - 1 && bytes < bytes_max;
         item = item->next) {
        struct waiting_message *w = list_entry(item, struct waiting_message, link);
        const struct progress *g = &w->progress;
        if (g->route != lead->route || g->next != lead->next || g->immediate < g->route->count ||
            w->bytes > BATCH_BYTES_MAX) {
            return;
        }
        bytes += w->bytes;
        behind->messages[behind->count++] = w;
    }
}

// Copies what waits, as far as there is room and time.
static void serve(struct publisher *p)
{
    struct batch behind;
    for (struct waiting_message *w; (w = oldest(p));) {
        find_batch(p, w, &behind);
        if (!advance(&w->progress, w->message, NULL, &behind)) {
            set_full(p, true);
            return;
        }
        waiting_finish(p, w);
        for (uint32_t i = 0; i < behind.count; i++) {
            waiting_finish(p, behind.messages[i]);
        }
    }
}

void publisher_send_gathered(struct publisher *p)
{
    if (!p->sender.is_full && oldest(p)) {
        serve(p);
    }
}

static bool is_worth_gathering(const struct progress *g)
{
    return g->route->count >= GATHER_QUEUES_MIN && g->outcome->copy_bytes <= GATHER_MESSAGE_BYTES_MAX;
}

static void gather(struct publisher *p, const struct progress *progress, const struct queue_publish *m)
{
    waiting_add(p, waiting_create(progress, m));
    p->service->shared.is_interrupted = true;
    if (p->sender.waiting_count >= BATCH_MESSAGES_MAX || p->sender.waiting_bytes >= batch_bytes_max(p)) {
        publisher_send_gathered(p);
    }
}

void shared_send(struct publisher *p, const struct publisher_route *route, struct queue_publish *m,
                 struct block *block, uint64_t number)
{
    if (!p->sender.has_sent) {
        p->sender.has_sent = true;
        publisher_queue_each(p, fence_add, &p->sender);
    }
    struct outcome *o = mem_alloc(sizeof(*o));
    *o = (struct outcome){.publisher = p,
                          .number = number,
                          .copy_bytes = content_bytes(m) + COPY_OVERHEAD_BYTES,
                          .open = 1,
                          .is_unproven = route->is_unproven};
    if (p->paid.bytes > 0) {
        o->paid = publisher_take_payment(p, route);
    }
    p->service->shared.senders += p->sender.open++ == 0;
    struct progress progress = {.outcome = o,
                                .route = route->shared,
                                .immediate = route->count - (route->delay_ms > 0 ? route->delaying : 0),
                                .delay_ms = route->delay_ms};
    if (is_worth_gathering(&progress)) {
        gather(p, &progress, m);
        return;
    }
    static const struct batch ALONE;
    publisher_send_gathered(p);
    if (!oldest(p) && advance(&progress, *m, block, &ALONE)) {
        outcome_release(o);
    } else {
        waiting_add(p, waiting_create(&progress, m));
        set_full(p, true);
    }
}

bool publisher_is_behind(const struct publisher *p)
{
    return oldest(p) != NULL;
}

bool publisher_has_shared_publishes(const struct publisher *p)
{
    return p->sender.open > 0;
}

bool publisher_sync_shared(struct publisher *p, uint64_t group, struct queue_wait *w)
{
    struct publisher_queue *pq =
        p->sender.open > 0 ? publisher_queue_find(p->service->shared.owner, group) : NULL;
    return pq && queue_session_sync(pq->session, w);
}

bool publisher_shared_is_led(struct publisher *p, uint64_t group)
{
    const struct publisher_queue *pq = publisher_queue_find(p->service->shared.owner, group);
    return pq && queue_session_is_led(pq->session);
}

// ---- the turn -----------------------------------------------------------------------------------

// This list shares out the turn's time, and is no budget's line. Each sender waits for something of its own:
// the answers to its copies, or one queue of its route. In a line, the first would hold up all others.
// Those that got no time in this turn are the first in the next.
static void serve_waiting(struct shared_sessions *all)
{
    for (uint32_t left = all->waiting_count; left > 0 && all->work < TURN_WORK; left--) {
        struct list *item = list_pop(&all->waiting);
        struct publisher *p = container_of(item, struct publisher, sender.link);
        list_add_tail(&all->waiting, item);
        serve(p);
    }
    all->is_interrupted |= all->work >= TURN_WORK;
}

static uint64_t next_sweep(const struct session_service *s)
{
    const uint64_t crowd = s->budget->accounts[BUDGET_PUBLISHES].limit / CROWDED_BYTES;
    const bool is_crowded = map_count(&s->shared.owner->queues_by_group) > crowd;
    return clock_mono_ns(s->config.clock) + (is_crowded ? CROWDED_SWEEP_NS : SWEEP_NS);
}

// Closes the sessions that are in no route and have had no publish since the last sweep.
static void sweep(struct shared_sessions *all, uint64_t next_at)
{
    uint32_t closed = 0;
    all->sweep_at = UINT64_MAX;
    list_each(item, &all->owner->queues)
    {
        struct publisher_queue *pq = list_entry(item, struct publisher_queue, link);
        if (pq->holds > 0 || pq->is_ended) {
            continue;
        }
        if (!pq->was_used && pq->settled == pq->published && closed++ < SWEEP_SESSIONS_MAX) {
            publisher_queue_drop(pq);
        } else {
            pq->was_used = false;
            all->sweep_at = next_at;
        }
    }
}

void shared_sessions_turn(struct session_service *s)
{
    struct shared_sessions *all = &s->shared;
    shared_route_release(all->latest);
    all->latest = NULL;
    all->turn++;
    all->work = 0;
    all->work_each = TURN_WORK / (all->waiting_count > 0 ? all->waiting_count : 1);
    all->is_interrupted = false;
    serve_waiting(all);
    if (all->has_unused) {
        all->sweep_at = min_u64(all->sweep_at, next_sweep(s));
    }
    all->has_unused = false;
    if (all->sweep_at != UINT64_MAX && clock_mono_ns(s->config.clock) >= all->sweep_at) {
        sweep(all, next_sweep(s));
    }
}

uint64_t shared_sessions_next(const struct session_service *s)
{
    const struct shared_sessions *all = &s->shared;
    return all->is_interrupted || all->has_unused ? 0 : all->sweep_at;
}

// ---- life ---------------------------------------------------------------------------------------

void shared_sender_init(struct shared_sender *sender)
{
    list_init(&sender->link);
    list_init(&sender->messages);
    list_init(&sender->waits);
    map_init_keyed(&sender->fences);
}

void shared_sender_deinit(struct shared_sender *sender)
{
    assert(sender->open == 0);
    uint32_t pos = 0;
    for (struct fence *f; (f = map_next(&sender->fences, &pos, NULL, NULL));) {
        fence_free(f);
    }
    map_deinit(&sender->fences);
}

void shared_sessions_init(struct session_service *s)
{
    s->shared = (struct shared_sessions){.work_each = TURN_WORK, .sweep_at = UINT64_MAX};
    s->shared.owner = publisher_create(s, &(struct publisher_config){0});
    map_init_keyed(&s->shared.routes);
    list_init(&s->shared.waiting);
}

static void give_up(void *ctx, struct publisher_queue *pq)
{
    (void)ctx;
    (void)publisher_queue_ended(pq, false);  // Nobody is left to be told.
}

void shared_sessions_deinit(struct session_service *s)
{
    struct shared_sessions *all = &s->shared;
    while (!list_is_empty(&all->waiting)) {
        struct publisher *p = container_of(all->waiting.next, struct publisher, sender.link);
        waiting_finish(p, oldest(p));
    }
    shared_route_release(all->latest);
    publisher_queue_each(all->owner, give_up, NULL);
    publishers_turn(s);
    assert(map_count(&all->routes) == 0);
    publisher_destroy(all->owner);
    publishers_turn(s);
    map_deinit(&all->routes);
}
