// SPDX-License-Identifier: Apache-2.0
// The entries of the outbox for messages that an earlier connection has left unacknowledged (MQTT 5.0 §4.4).
//
// The queue for QoS 1 delivers its own again, in their order. So one of them is gone if a later message comes
// first, or if the queue is empty. One of a shared subscription is passed over in the same way, since any
// member may get it. A retained message has no queue, and the session keeps a copy until it is acknowledged.
// A large one is pinned instead (retained_pins.c), and is an entry before it is first sent too.
// A shared message at QoS 2 is resent like a retained one (handover.h).
#include "node/base/moves.h"
#include "node/protocol/mqtt/outbox/outbox.h"

// No message has this fingerprint. Its entry stands for all that the queue marks as redelivered.
enum { ALL_REDELIVERED = 2 };

enum state {
    KEPT,      // `owed` has the message or its pin, or the queue has the message.
    UNPINNED,  // It is looked up by its topic.
    SAVING,    // The page has it, and the session is being stored with its pin.
    PINNING,   // The pin is being completed.
};
static const uint32_t MOVES[] = {
    [KEPT] = MOVE_TO(UNPINNED),
    [UNPINNED] = MOVE_TO(SAVING),
    [SAVING] = MOVE_TO(PINNING),
    [PINNING] = MOVE_TO(KEPT) | MOVE_TO(UNPINNED),
};

struct resend {
    struct mqtt_entry entry;        // Or in mqtt_outbox.unacknowledged.
    struct mqtt_subscription *sub;  // Of a retained message, while it exists.
    enum state state;
    uint64_t change;        // While it is SAVING, for mqtt_session_is_saved.
    struct mqtt_owed owed;  // Its spans lie behind this struct. A queued one has only the fingerprint.
};

static void move(struct resend *r, enum state next)
{
    assert(move_is_allowed(MOVES, r->state, next));
    r->state = next;
}

static struct resend *resend_of(const struct mqtt_entry *e)
{
    return container_of(e, struct resend, entry);
}

static size_t size_of(const struct mqtt_owed *owed)
{
    return sizeof(struct resend) + owed->topic.len + owed->record.len + owed->queue.len;
}

static struct resend *resend_create(struct mqtt_outbox *o, const struct mqtt_owed *owed,
                                    struct mqtt_subscription *sub)
{
    struct resend *r = mem_alloc(size_of(owed));
    *r = (struct resend){.entry.kind = MQTT_RESEND_RETAINED, .sub = sub, .owed = *owed};
    r->state = owed->topic.len > 0 && owed->record.len == 0 ? UNPINNED : KEPT;
    uint8_t *at = (uint8_t *)(r + 1);
    r->owed.topic = mqtt_copy_span(&at, owed->topic);
    r->owed.record = mqtt_copy_span(&at, owed->record);
    r->owed.queue = mqtt_copy_span(&at, owed->queue);
    o->kept_bytes += size_of(owed);
    return r;
}

// A record from below level 8 does not name the queue of a shared message, but its subscription does.
static void add_retained(struct mqtt_outbox *o, struct mqtt_owed owed, struct mqtt_subscription *sub)
{
    struct mqtt_name queue;
    if (sub && owed.queue.len == 0 && mqtt_is_handed_over(owed.fingerprint)) {
        queue = mqtt_queue_name_of(span_str(o->client->id), &sub->terms);
        owed.queue = span_str(queue.text);
    }
    mqtt_outbox_add(o, &resend_create(o, &owed, sub)->entry, MQTT_RESEND_RETAINED);
}

void mqtt_resend_add(struct mqtt_client *c, uint64_t fingerprint, const struct mqtt_owed *retained,
                     struct mqtt_subscription *sub)
{
    struct mqtt_outbox *o = mqtt_outbox_of(c);
    o->is_resending = true;
    const struct mqtt_owed queued = {.fingerprint = fingerprint};
    if (!retained) {
        mqtt_outbox_add(o, &resend_create(o, &queued, NULL)->entry, MQTT_RESEND_QUEUED);
    } else if (!sub || mqtt_filter_matches(mqtt_filter_unshared(sub->terms.filter), retained->topic)) {
        add_retained(o, *retained, sub);
    }
}

// The queue also marks what the dead node had not sent yet, which must not overtake the stored entries or
// the messages of a late node.
void mqtt_resend_add_unstored(struct mqtt_client *c)
{
    struct mqtt_outbox *o = mqtt_outbox_of(c);
    mqtt_flights_mark_stale(c);
    o->lacks_flights = true;
    if (o->missed_ways == 0) {
        mqtt_resend_add(c, ALL_REDELIVERED, NULL, NULL);
    }
}

void mqtt_resend_free(struct mqtt_outbox *o, struct mqtt_entry *e)
{
    mqtt_outbox_remove(o, e);
    o->kept_bytes -= size_of(&resend_of(e)->owed);
    free(resend_of(e));
}

void mqtt_resend_put(const struct mqtt_outbox *o, const struct mqtt_entry *e, struct buf *to)
{
    (void)o;
    if (e->kind == MQTT_RESEND_RETAINED) {
        mqtt_owed_put(to, &resend_of(e)->owed);
        mqtt_refusal_put_queue(&resend_of(e)->owed, to);
    }
}

void mqtt_resend_turn(struct mqtt_outbox *o)
{
    if (!o->is_resending) {
        return;
    }
    list_each(item, &o->entries)
    {
        const struct mqtt_entry *e = list_entry(item, struct mqtt_entry, link);
        if (e->kind == MQTT_RESEND_QUEUED || e->kind == MQTT_RESEND_RETAINED) {
            return;
        }
    }
    o->is_resending = false;
    mqtt_flights_end_resends(o->client);
}

// ---- messages of the queue ----

bool mqtt_resend_note_delivery(struct mqtt_outbox *o, const struct mqtt_origin *origin)
{
    bool is_awaited = false;
    for (struct mqtt_entry *e; !is_awaited && (e = mqtt_outbox_first(o)) && e->kind == MQTT_RESEND_QUEUED;) {
        if (resend_of(e)->owed.fingerprint == ALL_REDELIVERED && origin->is_redelivered) {
            return true;
        }
        is_awaited = resend_of(e)->owed.fingerprint == origin->fingerprint;
        mqtt_resend_free(o, e);
    }
    return is_awaited;
}

void mqtt_resend_note_empty_queue(struct mqtt_outbox *o)
{
    list_each(item, &o->entries)
    {
        struct mqtt_entry *e = list_entry(item, struct mqtt_entry, link);
        if (e->kind == MQTT_RESEND_QUEUED) {
            mqtt_resend_free(o, e);
        }
    }
}

// ---- retained messages ----

static void send_and_keep(struct mqtt_outbox *o, const struct mqtt_owed *owed, struct mqtt_subscription *sub,
                          const struct mqtt_message *m)
{
    list_add_tail(&o->unacknowledged, &resend_create(o, owed, NULL)->entry.link);
    const struct mqtt_origin origin = {
        .owed_to = o->client, .fingerprint = owed->fingerprint, .is_unique = true};
    if (owed->queue.len > 0) {
        mqtt_refusal_prepare(o->client, owed->fingerprint, owed->queue, m);
    }
    mqtt_deliver_retained(o->client, sub, m, &origin);
}

void mqtt_resend_keep(struct mqtt_subscription *sub, uint64_t until, struct span record,
                      const struct mqtt_message *m)
{
    struct mqtt_client *c = sub->client;
    const uint64_t unique = hash_u64(c->nonce + ++c->service->retained.deliveries);
    const struct mqtt_owed owed = {.filter_hash = hash_bytes(sub->terms.filter),
                                   .until = until,
                                   .fingerprint = unique | 1,
                                   .topic = m->topic,
                                   .record = record.len <= MQTT_OWED_BYTES_MAX ? record : span_str("")};
    if (owed.record.len > 0) {
        send_and_keep(c->outbox, &owed, sub, m);
    } else {
        mqtt_outbox_add_first(c->outbox, &resend_create(c->outbox, &owed, sub)->entry);
    }
}

void mqtt_resend_settle(struct mqtt_client *c, uint64_t fingerprint)
{
    if (!c->outbox) {
        return;
    }
    list_each(item, &c->outbox->unacknowledged)
    {
        struct resend *r = list_entry(item, struct resend, entry.link);
        if (r->owed.fingerprint == fingerprint) {
            if (mqtt_owed_pins(&r->owed, &(struct mqtt_retained_head){0})) {
                mqtt_session_changed(c);
            }
            c->outbox->kept_bytes -= size_of(&r->owed);
            list_remove(item);
            free(r);
            return;
        }
    }
}

// A delivery that has begun is completed after an UNSUBSCRIBE too (MQTT 5.0 §3.10.4).
void mqtt_resend_forget(struct mqtt_subscription *sub)
{
    if (!sub->client->outbox) {
        return;
    }
    list_each(item, &sub->client->outbox->entries)
    {
        const struct mqtt_entry *e = list_entry(item, struct mqtt_entry, link);
        if (e->kind == MQTT_RESEND_RETAINED && resend_of(e)->sub == sub) {
            resend_of(e)->sub = NULL;
        }
    }
}

// The record is empty if the message is gone.
static void send_and_end(struct mqtt_outbox *o, struct resend *r, struct span record)
{
    struct mqtt_message m;
    if (mqtt_retained_read(record, &m) &&
        (!m.has_expiry || mqtt_is_handed_over(r->owed.fingerprint) ||
         mqtt_age_ms(o->client->service, m.published_at_ms) < m.expiry_s * INT64_C(1000))) {
        send_and_keep(o, &r->owed, r->sub, &m);
    }
    mqtt_resend_free(o, &r->entry);
}

static struct span record_in(const struct mqtt_page *page)
{
    struct reader items = reader_of(buf_span(&page->items));
    struct mqtt_page_item item;
    return mqtt_page_next(&items, &item) ? item.record : span_str("");
}

static void look_up_again(struct mqtt_outbox *o, struct resend *r)
{
    move(r, UNPINNED);
    o->kept_bytes -= r->owed.record.len;
    r->owed.record.len = 0;
    mqtt_retained_drop_page(o);
}

// An entry with the message's head takes the place of `r`.
static void begin_pin(struct mqtt_outbox *o, struct resend *r, struct span record,
                      const struct mqtt_message *m)
{
    struct buf head = {0};
    mqtt_retained_head_put(&head, record, m, mqtt_key_span(&o->page->parts_key));
    struct mqtt_owed owed = r->owed;
    owed.record = buf_span(&head);
    struct resend *pinned = resend_create(o, &owed, r->sub);
    pinned->state = r->state;
    move(pinned, SAVING);
    pinned->change = mqtt_session_changed(o->client);
    mqtt_outbox_add_first(o, &pinned->entry);
    mqtt_resend_free(o, &r->entry);
    buf_deinit(&head);
}

static bool advance_unpinned(struct mqtt_outbox *o, struct resend *r)
{
    if (mqtt_is_handed_over(r->owed.fingerprint)) {  // Its topic does not have it.
        mqtt_resend_free(o, &r->entry);
        return true;
    }
    if (!mqtt_retained_has_page(o, r->owed.topic, span_str(""), r->owed.until)) {
        return false;
    }
    const struct span record = record_in(o->page);
    struct mqtt_message m;
    if (record.len == 0 && o->page->has_more) {
        mqtt_retained_drop_page(o);
    } else if (record.len > MQTT_OWED_BYTES_MAX && mqtt_retained_read(record, &m) &&
               mqtt_may_pin(o->client->service, record, &o->page->parts_key)) {
        begin_pin(o, r, record, &m);
    } else {
        send_and_end(o, r, record);
    }
    return true;
}

struct pinning {
    struct mqtt_service *service;
    struct mqtt_outbox *outbox;
    uint64_t bytes;
};

static void on_pinned(void *ctx, const struct meta_result *result)
{
    const struct pinning p = *(struct pinning *)ctx;
    free(ctx);
    mqtt_retained_end_write(p.service, p.bytes);
    p.outbox->is_pinning = false;
    if (!mqtt_outbox_answered(p.outbox)) {
        return;
    }
    struct resend *r = resend_of(mqtt_outbox_first(p.outbox));
    if (result->rc == RC_OK) {
        move(r, KEPT);
    } else if (result->rc == RC_NOT_FOUND) {
        look_up_again(p.outbox, r);
    } else {
        mqtt_close(p.outbox->client, MQTT_FAILED, "its session cannot be stored with a retained message");
    }
}

static void complete_pin(struct mqtt_outbox *o, struct resend *r)
{
    struct mqtt_service *s = o->client->service;
    struct meta_command command;
    meta_command_init(&command);
    mqtt_retained_pin(s, &command, record_in(o->page), &o->page->parts_key);
    struct pinning *p = mem_alloc(sizeof(*p));
    *p = (struct pinning){s, o, command.bytes.len};
    s->retained.writing_bytes += p->bytes;
    move(r, PINNING);
    o->is_pinning = true;
    mqtt_store_submit(s, &command, on_pinned, p);
}

static bool advance_kept(struct mqtt_outbox *o, struct resend *r)
{
    struct mqtt_retained_head head;
    if (!mqtt_owed_pins(&r->owed, &head)) {
        send_and_end(o, r, r->owed.record);
    } else if (!mqtt_retained_has_pinned_page(o, &head)) {
        return false;
    } else if (record_in(o->page).len == 0) {
        look_up_again(o, r);  // An earlier connection has ended before the pin was complete.
    } else {
        send_and_end(o, r, record_in(o->page));
    }
    return true;
}

static bool advance_retained(struct mqtt_outbox *o, struct resend *r)
{
    struct mqtt_client *c = o->client;
    assert(o->is_pinning == (r->state == PINNING));
    if (!o->page &&
        (!connection_has_room(&c->conn) || mqtt_flights_unsent_bytes(&c->flights) >= c->conn.window)) {
        return false;
    }
    if (r->state == KEPT) {
        return advance_kept(o, r);
    }
    if (r->state == UNPINNED) {
        return advance_unpinned(o, r);
    }
    if (r->state == SAVING && mqtt_session_is_saved(&c->session_state, r->change) &&
        mqtt_retained_may_write(c)) {
        complete_pin(o, r);
    }
    return false;
}

bool mqtt_resend_advance(struct mqtt_outbox *o, struct mqtt_entry *e)
{
    if (e->kind == MQTT_RESEND_RETAINED) {
        return advance_retained(o, resend_of(e));
    }
    if (!mqtt_sources_own(&o->client->sources, MQTT_BY_QUEUE_1)) {
        mqtt_resend_note_empty_queue(o);
        return true;
    }
    // No further message comes to show the end, and the client may need one at QoS 0 before it acknowledges.
    if (resend_of(e)->owed.fingerprint == ALL_REDELIVERED && mqtt_window_is_full(&o->client->window)) {
        mqtt_resend_free(o, e);
        return true;
    }
    mqtt_backlog_await(o, MQTT_BY_QUEUE_1);
    return false;
}
