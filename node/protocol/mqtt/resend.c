// SPDX-License-Identifier: Apache-2.0
// The entries of the outbox for messages that an earlier connection has left unacknowledged (MQTT 5.0 §4.4).
//
// The queue for QoS 1 delivers its own again, in their order. So one of them is gone if a later message comes
// first, or if the queue is empty. One of a shared subscription is passed over in the same way, since any
// member may get it. A retained message has no queue, and the session keeps a copy until it is acknowledged.
#include "node/protocol/mqtt/outbox.h"

enum { KEPT_RECORD_BYTES_MAX = UINT16_MAX };  // Of a larger one, only the topic is kept.

struct resend {
    struct mqtt_entry entry;        // Or in mqtt_outbox.unacknowledged.
    struct mqtt_subscription *sub;  // Of a retained message, while it exists.
    struct mqtt_owed owed;  // Its spans lie behind this struct. A queued one has only the fingerprint.
};

static struct resend *resend_of(const struct mqtt_entry *e)
{
    return container_of(e, struct resend, entry);
}

static size_t size_of(const struct mqtt_owed *owed)
{
    return sizeof(struct resend) + owed->topic.len + owed->record.len;
}

static struct resend *resend_create(struct mqtt_outbox *o, const struct mqtt_owed *owed,
                                    struct mqtt_subscription *sub)
{
    struct resend *r = mem_alloc(size_of(owed));
    *r = (struct resend){.entry.kind = MQTT_RESEND_RETAINED, .sub = sub, .owed = *owed};
    uint8_t *at = (uint8_t *)(r + 1);
    r->owed.topic = mqtt_copy_span(&at, owed->topic);
    r->owed.record = mqtt_copy_span(&at, owed->record);
    o->kept_bytes += size_of(owed);
    return r;
}

void mqtt_resend_add(struct mqtt_client *c, uint64_t fingerprint, const struct mqtt_owed *retained,
                     struct mqtt_subscription *sub)
{
    struct mqtt_outbox *o = mqtt_outbox_of(c);
    const struct mqtt_owed queued = {.fingerprint = fingerprint};
    if (!retained) {
        mqtt_outbox_add(o, &resend_create(o, &queued, NULL)->entry, MQTT_RESEND_QUEUED);
    } else if (!sub || mqtt_filter_matches(sub->terms.filter, retained->topic)) {
        mqtt_outbox_add(o, &resend_create(o, retained, sub)->entry, MQTT_RESEND_RETAINED);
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
    }
}

// ---- messages of the queue ----

bool mqtt_resend_note_delivery(struct mqtt_outbox *o, uint64_t fingerprint)
{
    bool is_awaited = false;
    for (struct mqtt_entry *e; !is_awaited && (e = mqtt_outbox_first(o)) && e->kind == MQTT_RESEND_QUEUED;) {
        is_awaited = resend_of(e)->owed.fingerprint == fingerprint;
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
    mqtt_deliver_retained(o->client, sub, m, &origin);
}

void mqtt_resend_keep(struct mqtt_subscription *sub, uint64_t until, struct span record,
                      const struct mqtt_message *m)
{
    struct mqtt_client *c = sub->client;
    const struct mqtt_owed owed = {.filter_hash = hash_bytes(sub->terms.filter),
                                   .until = until,
                                   .fingerprint = hash_u64(c->nonce + ++c->service->retained.deliveries) | 1,
                                   .topic = m->topic,
                                   .record = record.len <= KEPT_RECORD_BYTES_MAX ? record : span_str("")};
    send_and_keep(c->outbox, &owed, sub, m);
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

static void send_again(struct mqtt_outbox *o, const struct resend *r, struct span record)
{
    struct mqtt_message m;
    if (mqtt_retained_read(record, &m) &&
        (!m.has_expiry || mqtt_age_ms(o->client->service, m.published_at_ms) < m.expiry_s * INT64_C(1000))) {
        send_and_keep(o, &r->owed, r->sub, &m);
    }
}

static bool advance_retained(struct mqtt_outbox *o, struct resend *r)
{
    const struct mqtt_client *c = o->client;
    if (!o->page && (!connection_has_room(&c->conn) || c->unsent_bytes >= c->conn.window)) {
        return false;
    }
    struct mqtt_page_item item = {.record = r->owed.record};
    if (item.record.len == 0) {
        if (!mqtt_retained_has_page(o, r->owed.topic, span_str(""), r->owed.until)) {
            return false;
        }
        struct reader items = reader_of(buf_span(&o->page->items));
        if (!mqtt_page_next(&items, &item) && o->page->has_more) {
            mqtt_retained_drop_page(o);
            return true;
        }
    }
    send_again(o, r, item.record);
    mqtt_resend_free(o, &r->entry);
    return true;
}

bool mqtt_resend_advance(struct mqtt_outbox *o, struct mqtt_entry *e)
{
    if (e->kind == MQTT_RESEND_RETAINED) {
        return advance_retained(o, resend_of(e));
    }
    if (!o->client->own[MQTT_BY_QUEUE_1]) {
        mqtt_resend_note_empty_queue(o);
        return true;
    }
    mqtt_backlog_await(o, MQTT_BY_QUEUE_1);
    return false;
}
