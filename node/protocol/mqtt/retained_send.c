// SPDX-License-Identifier: Apache-2.0
// The retained messages that a SUBSCRIBE brings, and their order with live messages.
//
// A subscription begins at an index of the metadata store, which is taken after every worker routes to it and
// before SUBACK. A message is stored before it is routed. So:
//
//   - What was stored up to that index comes as a retained message, and what is stored later comes live.
//   - Live messages wait until the retained ones are sent: in their queues, or here if they have none.
//   - A live message may be older than a retained one of its publisher that has been sent. It was then
//     published before SUBACK, so a new subscription does not get it.
//   - One that existed already gets it, and what its queue has by then goes first (backlog.c). So does what
//     an UNSUBSCRIBE has left in the queue.
//
// A lasting session stores how far each scan has come, and the messages that are not acknowledged yet. The
// next connection sends those again, with their fingerprints and so with their packet ids, each in its place
// among the unacknowledged messages of the queues. Then the scans go on.
#include "node/base/steps.h"
#include "node/protocol/mqtt/client.h"

enum {
    PAGE_MESSAGES = 128,
    PAGE_BYTES = 32 << 10,
    PAGES_PER_TURN = 16,                 // Of one client.
    STEPS_PER_TURN = 2 * STEPS_PER_MS,   // Of all clients. Further ones are deferred,
    RESUMED_PER_TURN = 16,               // and so many of those get at least one page in each turn.
    OWED_BYTES_MAX = 32 << 10,           // No page is read while so much of the session's record is for them.
    KEPT_RECORD_BYTES_MAX = UINT16_MAX,  // Of a larger one, only the topic is stored.
    REDELIVERY_MS = 2000,   // So long an unacknowledged message of a queue is expected to come again.
    LINGER_MS = 10000,      // So long after a scan, older live messages are expected.
    PUBLISHERS_MAX = 4096,  // In all scans of a client.
    PUBLISHER_BYTES = 32,
};

// It exists from the granting of a subscription until nothing is left to send or to drop.
struct mqtt_scan {
    struct list link;          // In `due` while it has rounds, and then in `lingering`.
    struct list granted_link;  // In `granted` until SUBACK.
    struct mqtt_subscription *sub;
    uint32_t rounds;  // So many SUBSCRIBEs have yet to bring their messages.
    uint64_t until;   // The index at which the subscription begins, or 0 while that is not known.
    struct buf after;
    bool is_new;            // No earlier SUBSCRIBE is owed the live messages.
    struct map publishers;  // A connection -> the greatest serial that was sent, as a number in the pointer.
    uint64_t ends_at_ns;    // While it lingers.
};

// A message that a lasting session has not acknowledged.
struct owed {
    struct list link;
    struct mqtt_subscription *sub;
    uint64_t until, fingerprint;
    struct span topic, record;  // They lie behind this struct. The record may be empty.
};

// A client has this only while there is something in it.
struct mqtt_retained_work {
    struct mqtt_client *client;
    struct list deferred_link;            // mqtt_retained.deferred
    bool is_resumed;                      // It has left that list, and has had no page since.
    struct list granted, due, lingering;  // struct mqtt_scan
    struct list sent, inherited;          // struct owed
    size_t owed_bytes;
    uint32_t publishers;
    struct mqtt_page *page;  // For the first inherited message, or else for the first scan that is due.
    bool is_holding;         // Live messages wait.
    bool follows_queues;     // Unless they have been sent before, and are older than the next retained one.
    bool stops_qos0;  // While `follows_queues`: the queue for QoS 0 may get newer values than are yet to be
                      // sent.
    uint64_t awaited, awaited_until_ns;  // The fingerprint of that older message, or 0.
    bool has_changed;                    // What the session stores is no longer empty, or must become so.
    struct buf held;  // Direct messages, from `held_pos` on: the exchange, own header and payload.
    size_t held_pos;
    uint64_t charged;
};

static struct mqtt_retained_work *work_of(struct mqtt_client *c)
{
    if (!c->retained) {
        struct mqtt_retained_work *w = c->retained = mem_zalloc(sizeof(*w));
        w->client = c;
        list_init(&w->deferred_link);
        list_init(&w->granted);
        list_init(&w->due);
        list_init(&w->lingering);
        list_init(&w->sent);
        list_init(&w->inherited);
    }
    return c->retained;
}

static void charge(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    budget_set(c->service->shared->budget, BUDGET_OUTPUT, &w->charged,
               w->held.cap + w->owed_bytes + (uint64_t)w->publishers * PUBLISHER_BYTES);
}

static void drop_page(struct mqtt_retained_work *w)
{
    mqtt_page_free(w->page);
    w->page = NULL;
}

static bool is_stored(const struct mqtt_subscription *sub)
{
    return sub->client->is_lasting && (sub->terms.options & MQTT_OPTION_QOS) > 0;
}

static bool may_use_qos0_queue(const struct mqtt_subscription *sub)
{
    return mqtt_queue_qos(&sub->terms) == 0 || (sub->terms.flags & MQTT_HAS_MOVED) != 0;
}

// ---- scans ----

static struct mqtt_scan *scan_of(struct mqtt_subscription *sub)
{
    if (!sub->scan) {
        sub->scan = mem_zalloc(sizeof(*sub->scan));
        sub->scan->sub = sub;
        list_init(&sub->scan->link);
        list_init(&sub->scan->granted_link);
        map_init_u64(&sub->scan->publishers);
    }
    return sub->scan;
}

static void scan_free(struct mqtt_scan *scan)
{
    scan->sub->client->retained->publishers -= map_count(&scan->publishers);
    scan->sub->scan = NULL;
    list_remove(&scan->link);
    list_remove(&scan->granted_link);
    map_deinit(&scan->publishers);
    buf_deinit(&scan->after);
    free(scan);
}

static void add_rounds(struct mqtt_scan *scan, uint32_t rounds)
{
    struct mqtt_retained_work *w = work_of(scan->sub->client);
    if (scan->rounds == 0) {
        list_remove(&scan->link);
        list_add_tail(&w->due, &scan->link);
    }
    scan->rounds += min_u32(rounds, UINT32_MAX - scan->rounds);
    w->is_holding = true;
}

static void end_round(struct mqtt_scan *scan)
{
    struct mqtt_client *c = scan->sub->client;
    scan->after.len = 0;
    if (--scan->rounds > 0) {
        return;
    }
    if (map_count(&scan->publishers) == 0) {
        scan_free(scan);
        return;
    }
    scan->ends_at_ns = mqtt_now_ns(c->service) + LINGER_MS * NS_PER_MS;
    list_remove(&scan->link);
    list_add_tail(&c->retained->lingering, &scan->link);
}

void mqtt_retained_grant(struct mqtt_subscription *sub, bool is_new)
{
    struct mqtt_scan *scan = scan_of(sub);
    add_rounds(scan, 1);
    scan->is_new = is_new;
    list_remove(&scan->granted_link);
    list_add_tail(&sub->client->retained->granted, &scan->granted_link);
    mqtt_deliveries_pause_if_full(sub->client);
}

bool mqtt_retained_follows_backlog(const struct mqtt_client *c)
{
    if (!c->retained || c->backlog) {
        return false;
    }
    bool follows = false;
    list_each(item, &c->retained->due)
    {
        const struct mqtt_scan *scan = list_entry(item, struct mqtt_scan, link);
        if (scan->rounds > 1 || list_is_empty(&scan->granted_link)) {
            return false;
        }
        const bool may_have_backlog = !scan->is_new || c->has_unsubscribed;
        if (!follows && may_have_backlog && !scan->sub->node) {
            follows = mqtt_retained_may_match(c->service, c->session.vhost_name, scan->sub->terms.filter);
        }
    }
    return follows;
}

bool mqtt_retained_begin(struct mqtt_client *c, bool is_routed_to)
{
    const struct mqtt_service *s = c->service;
    const uint64_t until =
        is_routed_to ? metastore_seen(s->metastore, s->shared->cluster.worker) : UINT64_MAX;
    bool must_be_stored = false;
    for (struct list *item; c->retained && (item = list_pop(&c->retained->granted));) {
        struct mqtt_scan *scan = list_entry(item, struct mqtt_scan, granted_link);
        const bool has_begun = scan->until != 0;
        scan->until = until;
        scan->is_new &= is_routed_to;
        if (c->retained->follows_queues && may_use_qos0_queue(scan->sub)) {
            c->retained->stops_qos0 |=
                mqtt_retained_may_match(s, c->session.vhost_name, scan->sub->terms.filter);
        }
        if (!is_stored(scan->sub)) {
            continue;
        }
        if (has_begun || mqtt_retained_may_match(s, c->session.vhost_name, scan->sub->terms.filter)) {
            must_be_stored = c->retained->has_changed = true;
        } else {
            scan_free(scan);
        }
    }
    return must_be_stored;
}

// ---- messages that are not acknowledged ----

static size_t size_of(const struct owed *o)
{
    return sizeof(*o) + o->topic.len + o->record.len;
}

static void owed_add(struct list *list, const struct owed *draft)
{
    struct owed *o = mem_alloc(size_of(draft));
    *o = *draft;
    uint8_t *behind = (uint8_t *)(o + 1);
    o->topic.ptr = memcpy(behind, draft->topic.ptr, draft->topic.len);
    if (draft->record.len > 0) {
        o->record.ptr = memcpy(behind + o->topic.len, draft->record.ptr, draft->record.len);
    }
    list_add_tail(list, &o->link);
    o->sub->client->retained->owed_bytes += size_of(o);
}

static void owed_free(struct owed *o)
{
    o->sub->client->retained->owed_bytes -= size_of(o);
    list_remove(&o->link);
    free(o);
}

void mqtt_retained_settle(struct mqtt_client *c, uint64_t fingerprint)
{
    if (!c->retained) {
        return;
    }
    list_each(item, &c->retained->sent)
    {
        struct owed *o = list_entry(item, struct owed, link);
        if (o->fingerprint == fingerprint) {
            owed_free(o);
            return;
        }
    }
}

// NULL stands for all subscriptions.
static void forget_owed(struct list *list, const struct mqtt_subscription *sub)
{
    list_each(item, list)
    {
        struct owed *o = list_entry(item, struct owed, link);
        if (!sub || o->sub == sub) {
            owed_free(o);
        }
    }
}

void mqtt_retained_forget(struct mqtt_subscription *sub)
{
    struct mqtt_retained_work *w = sub->client->retained;
    if (!w) {
        return;
    }
    drop_page(w);
    forget_owed(&w->sent, sub);
    forget_owed(&w->inherited, sub);
    if (sub->scan) {
        scan_free(sub->scan);
    }
}

// ---- live messages ----

static void note_publisher(struct mqtt_scan *scan, struct mqtt_message_id id)
{
    struct mqtt_client *c = scan->sub->client;
    const uintptr_t known = (uintptr_t)map_get(&scan->publishers, id.connection);
    if (known == 0 && (c->retained->publishers == PUBLISHERS_MAX ||
                       budget_is_spent(c->service->shared->budget, BUDGET_OUTPUT))) {
        return;
    }
    if (id.serial > known) {
        c->retained->publishers += known == 0;
        map_put(&scan->publishers, id.connection,
                (void *)(uintptr_t)id.serial);  // NOLINT(performance-no-int-to-ptr)
    }
}

// A will is the last message of its connection, and a message of another protocol has no id.
bool mqtt_retained_has_overtaken(const struct mqtt_subscription *sub, const struct mqtt_message *m)
{
    return sub->scan && m->id.serial > MQTT_WILL_SERIAL &&
           m->id.serial <= (uintptr_t)map_get(&sub->scan->publishers, m->id.connection);
}

// Returns the fingerprint of a message of a queue that must come again before the next retained one, or 0.
static uint64_t awaited_from_queue(const struct mqtt_client *c)
{
    const uint64_t oldest = c->retained->follows_queues ? mqtt_flights_oldest_inherited(c) : 0;
    if (oldest == 0) {
        return 0;
    }
    list_each(item, &c->retained->inherited)
    {
        if (list_entry(item, struct owed, link)->fingerprint == oldest) {
            return 0;
        }
    }
    return oldest;
}

bool mqtt_retained_is_holding(const struct mqtt_client *c)
{
    return c->retained && c->retained->is_holding && (c->backlog || awaited_from_queue(c) == 0);
}

bool mqtt_retained_is_resending(const struct mqtt_client *c)
{
    return c->retained && !list_is_empty(&c->retained->inherited);
}

bool mqtt_retained_stops_qos0(const struct mqtt_client *c)
{
    return c->retained && c->retained->follows_queues && c->retained->stops_qos0;
}

// A message that is dropped may have replaced a retained one, which the scans must then send after all.
static void drop_live(struct mqtt_client *c)
{
    c->service->counters[MQTT_COUNT_DROPPED]++;
    list_each(item, &c->retained->due)
    {
        struct mqtt_scan *scan = list_entry(item, struct mqtt_scan, link);
        if (scan->until == UINT64_MAX) {
            return;
        }
        scan->until = scan->until != 0 ? UINT64_MAX : 0;
    }
}

bool mqtt_retained_hold_back(struct mqtt_client *c, struct span exchange, const struct mqtt_message *m,
                             bool is_for_scan)
{
    struct mqtt_retained_work *w = c->retained;
    if (!w || (w->held.len == 0 && !(is_for_scan && w->is_holding))) {
        return false;
    }
    if (w->held.len - w->held_pos >= c->conn.window ||
        budget_is_spent(c->service->shared->budget, BUDGET_OUTPUT)) {
        drop_live(c);
        return true;
    }
    buf_str8(&w->held, exchange);
    const size_t at = w->held.len;
    buf_u32(&w->held, 0);
    mqtt_message_put_header(&w->held, m);
    buf_patch_u32(&w->held, at, (uint32_t)(w->held.len - at - sizeof(uint32_t)));
    buf_str32(&w->held, m->payload);
    charge(c);
    return true;
}

static void release_held(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    while (w->held_pos < w->held.len && c->state == MQTT_OPEN && connection_has_room(&c->conn)) {
        struct reader r = reader_of(span_of(w->held.ptr + w->held_pos, w->held.len - w->held_pos));
        const struct span exchange = reader_str8(&r), header = reader_str32(&r), payload = reader_str32(&r);
        w->held_pos += r.pos;
        struct mqtt_message m;
        if (mqtt_message_read(header, payload, &m)) {
            mqtt_deliver_held(c, exchange, &m);
        }
    }
    if (w->held_pos > 0 && w->held_pos >= w->held.len / 2) {
        buf_consume(&w->held, w->held_pos);
        buf_shrink(&w->held, 0);
        w->held_pos = 0;
    }
}

// ---- sending ----

// `draft` lacks only the message, and the fingerprint if that is new.
static void send_one(struct owed draft, struct span record, const struct mqtt_message *m)
{
    struct mqtt_client *c = draft.sub->client;
    struct mqtt_origin origin = {0};
    if (draft.fingerprint != 0 || (is_stored(draft.sub) && m->qos > 0)) {
        draft.topic = m->topic;
        draft.record = record.len <= KEPT_RECORD_BYTES_MAX ? record : span_str("");
        if (draft.fingerprint == 0) {
            draft.fingerprint = hash_u64(c->nonce + ++c->service->retained.deliveries) | 1;
        }
        owed_add(&c->retained->sent, &draft);
        origin = (struct mqtt_origin){.owed_to = c, .fingerprint = draft.fingerprint, .is_unique = true};
    }
    mqtt_deliver_retained(draft.sub, m, &origin);
}

// `scan` is NULL for an inherited message.
static void send_page(struct mqtt_client *c, struct mqtt_scan *scan, struct owed draft)
{
    struct reader r = reader_of(buf_span(&c->retained->page->items));
    for (struct mqtt_page_item item; c->state == MQTT_OPEN && mqtt_page_next(&r, &item);) {
        struct mqtt_message m;
        if (!mqtt_retained_read(item.record, &m)) {
            continue;
        }
        if (scan && scan->is_new && scan->until != UINT64_MAX && item.is_recent) {
            note_publisher(scan, m.id);
        }
        send_one(draft, item.record, &m);
    }
}

static void on_page_ready(void *ctx)
{
    mqtt_schedule(ctx);
}

// Returns false while the page is being read.
static bool has_page(struct mqtt_subscription *sub, struct span filter, struct span after, uint64_t until)
{
    struct mqtt_client *c = sub->client;
    struct mqtt_retained_work *w = c->retained;
    if (!w->page) {
        w->page = mqtt_page_read(c->service, &(struct mqtt_page_query){.vhost = c->session.vhost_name,
                                                                       .filter = filter,
                                                                       .after = after,
                                                                       .until = until,
                                                                       .count_max = PAGE_MESSAGES,
                                                                       .bytes_max = PAGE_BYTES,
                                                                       .ready = on_page_ready,
                                                                       .ctx = c});
    }
    return w->page->is_ready;
}

// These two return false if they have to wait.
static bool send_inherited(struct mqtt_client *c)
{
    struct owed *o = list_entry(c->retained->inherited.next, struct owed, link);
    struct mqtt_message m;
    if (mqtt_retained_read(o->record, &m)) {
        if (!m.has_expiry || mqtt_age_ms(c->service, m.published_at_ms) < m.expiry_s * INT64_C(1000)) {
            send_one(*o, o->record, &m);
        }
        owed_free(o);
        return true;
    }
    if (!has_page(o->sub, o->topic, span_str(""), o->until)) {
        return false;
    }
    send_page(c, NULL, *o);
    if (!c->retained->page->has_more) {
        owed_free(o);
    }
    drop_page(c->retained);
    return true;
}

static bool continue_scan(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    struct mqtt_scan *scan = list_entry(w->due.next, struct mqtt_scan, link);
    if (w->owed_bytes >= OWED_BYTES_MAX ||
        !has_page(scan->sub, scan->sub->terms.filter, buf_span(&scan->after), scan->until)) {
        return false;
    }
    send_page(c, scan, (struct owed){.sub = scan->sub, .until = scan->until});
    scan->after.len = 0;
    buf_span_bytes(&scan->after, buf_span(&w->page->after));
    if (!w->page->has_more) {
        end_round(scan);
    }
    drop_page(w);
    return true;
}

// The queue may no longer have the message. The time only runs while the client could take it. A window that
// is full of shared messages does not stop the time, because those may never end.
static bool waits_for_queue(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    const uint64_t awaited = awaited_from_queue(c), now_ns = mqtt_now_ns(c->service);
    if (awaited == 0) {
        return false;
    }
    const bool has_own_in_flight = !list_is_empty(&w->sent) || (c->own[1] && c->own[1]->unsettled > 0);
    if (c->sent_count >= c->window && has_own_in_flight) {
        w->awaited = 0;
        return true;
    }
    if (awaited != w->awaited) {
        w->awaited = awaited;
        w->awaited_until_ns = now_ns + REDELIVERY_MS * NS_PER_MS;
    }
    w->follows_queues = now_ns < w->awaited_until_ns;
    if (w->follows_queues) {
        mqtt_schedule_at(c, w->awaited_until_ns);
    }
    return w->follows_queues;
}

static bool has_more(const struct mqtt_retained_work *w)
{
    return !list_is_empty(&w->due) || !list_is_empty(&w->inherited);
}

// The size of the next message is not known, so it counts as a large one. A page that has been read is
// charged already.
static bool can_take_page(struct mqtt_client *c)
{
    if (c->retained->page) {
        return c->state == MQTT_OPEN;
    }
    const bool has_room =
        list_is_empty(&c->retained->inherited) ? list_is_empty(&c->unsent) : c->unsent_bytes < c->conn.window;
    return c->state == MQTT_OPEN && connection_has_room(&c->conn) && has_room &&
           connection_takes(&c->conn, CONNECTION_LARGE_BYTES);
}

static void end_lingering(struct mqtt_client *c)
{
    list_each(item, &c->retained->lingering)
    {
        struct mqtt_scan *scan = list_entry(item, struct mqtt_scan, link);
        if (scan->ends_at_ns > mqtt_now_ns(c->service)) {
            mqtt_schedule_at(c, scan->ends_at_ns);
            return;
        }
        scan_free(scan);
    }
}

void mqtt_retained_scans_turn(struct mqtt_service *s)
{
    s->retained.scan_steps = 0;
    struct list *item;
    for (int i = 0; i < RESUMED_PER_TURN && (item = list_pop(&s->retained.deferred)); i++) {
        struct mqtt_retained_work *w = list_entry(item, struct mqtt_retained_work, deferred_link);
        w->is_resumed = true;
        mqtt_schedule(w->client);
    }
}

// If it returns false, the client runs again when it is its turn.
static bool may_scan(struct mqtt_retained_work *w, int pages)
{
    struct mqtt_retained *all = &w->client->service->retained;
    if (w->is_resumed || (pages < PAGES_PER_TURN && all->scan_steps < STEPS_PER_TURN)) {
        w->is_resumed = false;
        return true;
    }
    if (list_is_empty(&w->deferred_link)) {
        list_add_tail(&all->deferred, &w->deferred_link);
    }
    return false;
}

static void send_some(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    for (int pages = 0; has_more(w) && !waits_for_queue(c) && can_take_page(c);) {
        const bool is_scan = list_is_empty(&w->inherited);
        if (is_scan && !may_scan(w, pages++)) {
            break;
        }
        const uint64_t steps_before = steps_taken;
        const bool goes_on = is_scan ? continue_scan(c) : send_inherited(c);
        c->service->retained.scan_steps += steps_taken - steps_before;
        if (!goes_on) {
            break;
        }
    }
    mqtt_deliveries_pause_if_full(c);
}

// The session's queue delivers in order, so an older message that these are waiting for is no longer there.
static void send_inherited_before(struct mqtt_client *c, uint64_t fingerprint)
{
    while (!list_is_empty(&c->retained->inherited)) {
        const struct owed *o = list_entry(c->retained->inherited.next, struct owed, link);
        if (!mqtt_flights_was_sent_before(c, o->fingerprint, fingerprint) || !can_take_page(c)) {
            return;
        }
        if (!send_inherited(c)) {
            return;
        }
    }
}

void mqtt_retained_precede(struct mqtt_client *c, const struct mqtt_origin *origin)
{
    if (!c->retained || !c->retained->follows_queues || origin->source != c->own[1]) {
        return;
    }
    if (!map_get(&c->inherited, origin->fingerprint)) {
        c->retained->follows_queues = false;
        if (!c->request && !c->backlog) {
            send_some(c);
        }
    } else {
        send_inherited_before(c, origin->fingerprint);
    }
}

void mqtt_retained_send(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    if (w && c->backlog) {
        w->awaited = 0;  // Its queue may be paused, so the time starts again afterwards.
    }
    if (!w || c->request || c->backlog) {  // They follow SUBACK.
        return;
    }
    send_some(c);
    if (!has_more(w) && (!w->is_holding || list_is_empty(&c->unsent))) {
        w->is_holding = w->follows_queues = false;
        release_held(c);
    }
    end_lingering(c);
    charge(c);
    if (w->is_holding || !list_is_empty(&w->sent)) {
        return;
    }
    if (w->has_changed) {
        w->has_changed = false;
        mqtt_session_changed(c);
    }
    if (w->held.len == 0 && list_is_empty(&w->lingering)) {
        mqtt_retained_end(c);
    }
}

void mqtt_retained_end(struct mqtt_client *c)
{
    struct mqtt_retained_work *w = c->retained;
    if (!w) {
        return;
    }
    drop_page(w);
    list_remove(&w->deferred_link);
    forget_owed(&w->sent, NULL);
    forget_owed(&w->inherited, NULL);
    list_splice(&w->due, &w->lingering);
    list_each(item, &w->due)
    {
        scan_free(list_entry(item, struct mqtt_scan, link));
    }
    budget_release(c->service->shared->budget, BUDGET_OUTPUT, w->charged);
    buf_deinit(&w->held);
    free(w);
    c->retained = NULL;
}

// ---- the stored form ----

static void put_owed(const struct list *list, struct buf *to)
{
    list_each(item, list)
    {
        const struct owed *o = list_entry(item, struct owed, link);
        mqtt_owed_put(to, &(struct mqtt_owed){.filter_hash = hash_bytes(o->sub->terms.filter),
                                              .until = o->until,
                                              .fingerprint = o->fingerprint,
                                              .topic = o->topic,
                                              .record = o->record});
    }
}

void mqtt_retained_put_owed(const struct mqtt_client *c, struct buf *to)
{
    if (!c->retained) {
        return;
    }
    put_owed(&c->retained->sent, to);
    put_owed(&c->retained->inherited, to);
    list_each(item, &c->retained->due)
    {
        const struct mqtt_scan *scan = list_entry(item, struct mqtt_scan, link);
        if (is_stored(scan->sub) && scan->until != 0) {
            mqtt_owed_put(to, &(struct mqtt_owed){.filter_hash = hash_bytes(scan->sub->terms.filter),
                                                  .until = scan->until,
                                                  .rounds = scan->rounds,
                                                  .topic = buf_span(&scan->after)});
        }
    }
}

static void load_one(struct mqtt_subscription *sub, const struct mqtt_owed *stored)
{
    struct mqtt_retained_work *w = work_of(sub->client);
    w->is_holding = w->follows_queues = w->has_changed = true;
    w->stops_qos0 |= may_use_qos0_queue(sub);
    if (stored->rounds > 0) {
        struct mqtt_scan *scan = scan_of(sub);
        add_rounds(scan, stored->rounds);
        scan->until = stored->until;
        scan->after.len = 0;
        buf_span_bytes(&scan->after, stored->topic);
    } else if (mqtt_topic_is_valid(stored->topic) && mqtt_filter_matches(sub->terms.filter, stored->topic)) {
        owed_add(&w->inherited, &(struct owed){.sub = sub,
                                               .until = stored->until,
                                               .fingerprint = stored->fingerprint,
                                               .topic = stored->topic,
                                               .record = stored->record});
    }
}

void mqtt_retained_load_owed(struct mqtt_client *c, struct span stored)
{
    if (stored.len == 0) {
        return;
    }
    struct map by_hash;
    map_init_u64(&by_hash);
    list_each(item, &c->subscriptions)
    {
        struct mqtt_subscription *sub = list_entry(item, struct mqtt_subscription, link);
        if (!mqtt_filter_is_shared(sub->terms.filter)) {
            map_put(&by_hash, hash_bytes(sub->terms.filter), sub);
        }
    }
    struct reader r = reader_of(stored);
    for (struct mqtt_owed owed; mqtt_owed_next(&r, &owed);) {
        struct mqtt_subscription *sub = map_get(&by_hash, owed.filter_hash);
        if (sub) {
            load_one(sub, &owed);
        }
    }
    map_deinit(&by_hash);
}
