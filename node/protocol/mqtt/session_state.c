// SPDX-License-Identifier: Apache-2.0
// Keeping a client's session in its record: taking the record over, saving changes, and marking it as
// offline.
//
// At most one write is under way, and it stores all changes so far. A session that ends with its connection
// has no record, and writes nothing.
#include "node/protocol/mqtt/client.h"

enum { BEGIN_ATTEMPTS_MAX = 10, FINAL_WRITES_MAX = 60 };

// Returns NULL unless the stored session belongs to this connection.
static const struct mqtt_record *own_record(const struct mqtt_client *c, struct mqtt_session_record *out)
{
    const struct mqtt_record *record =
        mqtt_store_find(c->service, c->session.vhost_name, MQTT_SESSIONS, &c->key);
    return record && mqtt_session_record_read(record->payload, out) && out->connection == c->nonce ? record
                                                                                                   : NULL;
}

// ---- the beginning ----

static void load(struct mqtt_client *c)
{
    struct mqtt_session_record record;
    if (c->rc == RC_CONFLICT || c->rc == RC_EXISTS || c->rc == RC_NOT_FOUND) {
        mqtt_session_begin(c);
    } else if (c->rc != RC_OK) {
        mqtt_close(c, MQTT_UNAVAILABLE, rc_text(c->rc));
    } else if (!c->is_stored) {
        mqtt_accept(c);
    } else if (!own_record(c, &record)) {
        mqtt_lose_session(c);
    } else {
        struct reader r = reader_of(record.subscriptions);
        for (struct mqtt_terms t; mqtt_terms_next(&r, &t);) {
            mqtt_subscription_add(c, &t)->lacks_binding = !mqtt_queue_of(c, &t);
        }
        mqtt_receipts_load(c, record.receipts);
        mqtt_flights_load(c, record.flights);
        mqtt_subscriptions_resume(c);
    }
}

// Closes the connection, unless a back end has yet to answer.
static void refuse_or_wait(struct mqtt_client *c, const char *why)
{
    if (mqtt_must_wait(c, mqtt_session_begin)) {
        c->request->attempts--;
    } else {
        mqtt_close(c, MQTT_NOT_AUTHORIZED, why);
    }
}

// Checked before the record is taken over, so that a refused client does not change the session. After a wait
// for a back end it goes on where it was, provided that the record has the same version.
static bool may_inherit(struct mqtt_client *c, struct span subscriptions, uint64_t version, bool *needs_queue)
{
    struct mqtt_request *request = c->request;
    request->allowed_count = request->allowed_version == version ? request->allowed_count : 0;
    request->allowed_version = version;
    struct broker_vhost *v = session_vhost(&c->session);
    struct reader r = reader_of(subscriptions);
    uint32_t count = 0;
    for (struct mqtt_terms t; mqtt_terms_next(&r, &t);) {
        if (++count > request->allowed_count && !(mqtt_may_subscribe(c->service, v, mqtt_caller(c), &t) &&
                                                  mqtt_choose_key(c->service, v, mqtt_caller(c), &t))) {
            request->allowed_count = count - 1;
            return false;
        }
        *needs_queue |= !mqtt_filter_is_shared(t.filter);
    }
    return true;
}

// `has_queue` tells whether the session has a queue, which is to be kept. `previous` is NULL unless it may be
// continued.
static void take_record(struct mqtt_client *c, bool has_queue, const struct mqtt_record *old,
                        const struct mqtt_session_record *previous)
{
    struct mqtt_service *s = c->service;
    struct mqtt_session_record record = previous ? *previous : (struct mqtt_session_record){0};
    // Queues without a record have come with imported definitions, and their bindings are the subscriptions.
    struct buf adopted = {0};
    if (has_queue && !previous) {
        mqtt_adopt_bindings(c, &adopted);
        record.subscriptions = buf_span(&adopted);
    }
    bool needs_queue = false;
    if (!may_inherit(c, record.subscriptions, old ? old->version : 0, &needs_queue)) {
        buf_deinit(&adopted);
        refuse_or_wait(c, "the user may not have the subscriptions of the stored session");
        return;
    }
    const bool is_present = c->request->is_present = has_queue || (previous && !needs_queue);
    const bool is_will_due =
        !is_present || !previous || mqtt_will_delay_s(record.will) == 0 || mqtt_will_is_due(s, &record);
    if (!is_present) {
        record = (struct mqtt_session_record){0};
    }
    record.vhost = c->session.vhost_name;
    record.client_id = span_str(c->id);
    record.node_id = s->shared->cluster.node_id;
    record.incarnation = s->shared->cluster.incarnation;
    record.connection = c->nonce;
    record.offline_since_ms = 0;
    record.expiry_s = c->expiry_s;
    record.will = buf_span(&c->will);
    c->is_stored = is_present || c->expiry_s > 0;
    if (c->is_stored && (old ? c->will.len > 0 && mqtt_sessions_are_overfull(s, record.vhost)
                             : mqtt_sessions_are_full(s, record.vhost))) {
        mqtt_close(c, MQTT_QUOTA_EXCEEDED, "mqtt.session_store.max_size_bytes is reached");
    } else if (c->is_stored || old) {
        mqtt_wait(c, load);
        mqtt_session_write(s,
                           &(struct mqtt_session_change){.key = &c->key,
                                                         .old = old,
                                                         .record = c->is_stored ? &record : NULL,
                                                         .publishes_will = is_will_due,
                                                         .leaves_shared_queues = !is_present},
                           mqtt_meta_done, c);
    } else {
        mqtt_accept(c);
    }
    buf_deinit(&adopted);
}

// Returns false if it has closed the connection, or is deleting the queue and will then begin again.
static bool keeps_queue(struct mqtt_client *c, const struct broker_queue *q, bool is_discarded)
{
    struct broker_result why;
    struct session_error error;
    const bool is_deleted = is_discarded || q->is_exclusive;
    if (!session_require(&c->session, is_deleted ? ACCESS_CONFIGURE : ACCESS_READ, "queue", q->name,
                         &error)) {
        refuse_or_wait(c, error.text);
    } else if (is_deleted) {
        mqtt_wait(c, mqtt_session_begin);
        mqtt_session_queue_delete(c->service, session_vhost(&c->session), q, &c->key, mqtt_broker_done, c);
    } else if (broker_queue_refuses(c->service->shared->broker, q, c->session.id, &why)) {
        mqtt_close(c, MQTT_UNAVAILABLE, why.text);
    } else {
        return true;
    }
    return false;
}

void mqtt_session_begin(struct mqtt_client *c)
{
    struct mqtt_service *s = c->service;
    struct broker_vhost *v = session_vhost(&c->session);
    if (!v || c->request->attempts++ == BEGIN_ATTEMPTS_MAX) {
        mqtt_close(c, MQTT_UNAVAILABLE, "the client's earlier session cannot be replaced");
        return;
    }
    const struct mqtt_record *old = mqtt_store_find(s, c->session.vhost_name, MQTT_SESSIONS, &c->key);
    struct mqtt_session_record previous;
    const bool is_discarded = c->request->packet.connect.is_clean ||
                              (old && (!mqtt_session_record_read(old->payload, &previous) ||
                                       previous.expiry_s == 0 || mqtt_session_has_expired(s, &previous)));
    bool has_queue = false;
    for (uint8_t qos = 0; qos <= 1; qos++) {
        const struct broker_queue *q = mqtt_session_queue(v, span_str(c->id), qos);
        if (q && !keeps_queue(c, q, is_discarded)) {
            return;
        }
        has_queue |= q != NULL;
    }
    take_record(c, has_queue, old, old && !is_discarded ? &previous : NULL);
}

// ---- changes ----

uint64_t mqtt_session_changed(struct mqtt_client *c)
{
    if (c->is_stored) {
        c->changes++;
        mqtt_schedule(c);
    }
    return c->changes;
}

void mqtt_session_save_then(struct mqtt_client *c, mqtt_step_fn *step)
{
    assert(!c->step);
    c->step = step;
    c->step_needs = mqtt_session_changed(c);
    mqtt_schedule(c);
}

static void on_saved(void *ctx, const struct meta_result *result)
{
    struct mqtt_client *c = ctx;
    c->is_saving = false;
    mqtt_schedule(c);
    if (result->rc == RC_OK) {
        c->saved = c->saving;
    } else if (result->rc == RC_CONFLICT || result->rc == RC_NOT_FOUND) {
        mqtt_lose_session(c);
    } else {
        mqtt_close(c, MQTT_FAILED, "its session cannot be stored");
    }
}

// A client that was never accepted has not loaded all of the state, and leaves it as it is.
static void save(struct mqtt_client *c, const struct mqtt_record *old, struct mqtt_session_record *record)
{
    struct buf subscriptions = {0}, receipts = {0}, flights = {0};
    if (c->is_open) {
        list_each(item, &c->subscriptions)
        {
            mqtt_terms_put(&subscriptions, &list_entry(item, struct mqtt_subscription, link)->terms);
        }
        mqtt_receipts_put(c, &receipts);
        mqtt_flights_put(c, &flights);
        record->subscriptions = buf_span(&subscriptions);
        record->receipts = buf_span(&receipts);
        record->flights = buf_span(&flights);
    }
    record->will = c->is_open ? buf_span(&c->will) : span_str("");
    record->expiry_s = c->expiry_s;
    c->is_saving = true;
    c->saving = c->changes;
    mqtt_session_write(
        c->service, &(struct mqtt_session_change){.key = &c->key, .old = old, .record = record}, on_saved, c);
    buf_deinit(&subscriptions);
    buf_deinit(&receipts);
    buf_deinit(&flights);
}

void mqtt_session_turn(struct mqtt_client *c)
{
    if (!c->is_stored || !c->is_open) {
        return;
    }
    struct mqtt_session_record record;
    const struct mqtt_record *old = own_record(c, &record);
    if (!old) {
        mqtt_lose_session(c);
    } else if (record.offline_since_ms != 0) {
        mqtt_close(c, MQTT_FAILED, "the cluster has taken this node for dead");
    } else if (!c->is_saving && c->saved < c->changes) {
        save(c, old, &record);
    }
}

// The will of a stored session is published by expiry.c, or by the connection that takes the session over.
bool mqtt_session_end(struct mqtt_client *c)
{
    if (c->is_saving) {
        return false;
    }
    struct mqtt_session_record record;
    const struct mqtt_record *old = c->is_stored ? own_record(c, &record) : NULL;
    if (old && record.offline_since_ms == 0 && c->final_writes < FINAL_WRITES_MAX) {
        c->final_writes++;
        record.offline_since_ms = mqtt_wall_ms(c->service);
        save(c, old, &record);
        return false;
    }
    if (!c->is_stored && c->is_open && c->will.len > 0) {
        mqtt_will_publish(c->service, c->session.vhost_name, span_str(c->id), buf_span(&c->will));
        c->will.len = 0;
    }
    return true;
}
