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

// What a CONNECT finds under its client id.
struct earlier {
    const struct mqtt_record *stored;   // NULL if there is no record.
    struct mqtt_session_record record;  // Zero if there is none.
    bool is_discarded;                  // The session is not continued, and its queues are deleted.
    const struct broker_queue *queues[MQTT_SESSION_QUEUES];
    bool keeps_queue;
    struct buf adopted;  // What `record.subscriptions` points to if there are queues without a record.
};

static bool is_deleted(const struct earlier *e, const struct broker_queue *q)
{
    return e->is_discarded || q->is_exclusive;
}

static void find_earlier(struct mqtt_client *c, struct earlier *e)
{
    *e =
        (struct earlier){.stored = mqtt_store_find(c->service, c->session.vhost_name, MQTT_SESSIONS, &c->key),
                         .is_discarded = c->request->packet.connect.is_clean};
    if (e->stored && !mqtt_session_record_read(e->stored->payload, &e->record)) {
        e->record = (struct mqtt_session_record){0};
    }
    if (e->stored && (e->record.expiry_s == 0 || mqtt_session_has_expired(c->service, &e->record))) {
        e->is_discarded = true;
    }
    for (uint8_t qos = 0; qos < MQTT_SESSION_QUEUES; qos++) {
        e->queues[qos] = mqtt_session_queue(session_vhost(&c->session), span_str(c->id), qos);
        e->keeps_queue |= e->queues[qos] && !is_deleted(e, e->queues[qos]);
    }
    // Queues without a record have come with imported definitions, and their bindings are the subscriptions.
    if (e->keeps_queue && !e->stored) {
        mqtt_adopt_bindings(c, &e->adopted);
        e->record.subscriptions = buf_span(&e->adopted);
    }
}

static bool may_use_queue(struct mqtt_client *c, enum broker_access access, struct span name)
{
    struct session_error error;
    return session_require(&c->session, access, "queue", name, &error);
}

// Ending a session may delete the queue of a shared subscription.
static bool may_take_subscription(struct mqtt_client *c, const struct earlier *e, struct mqtt_terms *t)
{
    if (e->is_discarded) {
        const struct broker_queue *q = mqtt_filter_is_shared(t->filter) ? mqtt_queue_of(c, t) : NULL;
        return !q || may_use_queue(c, ACCESS_CONFIGURE, q->name);
    }
    struct broker_vhost *v = session_vhost(&c->session);
    return mqtt_may_subscribe(c->service, v, mqtt_caller(c), t) &&
           mqtt_choose_key(c->service, v, mqtt_caller(c), t);
}

// Whoever continues a session also decides when it expires, so its queues need the configure permission in
// any case. After a wait for a back end this goes on where it was, if the record has the same version.
static bool may_take_over(struct mqtt_client *c, const struct earlier *e)
{
    for (uint8_t qos = 0; qos < MQTT_SESSION_QUEUES; qos++) {
        const struct broker_queue *q = e->queues[qos];
        if (q && (!may_use_queue(c, ACCESS_CONFIGURE, q->name) ||
                  (!is_deleted(e, q) && !may_use_queue(c, ACCESS_READ, q->name)))) {
            return false;
        }
    }
    struct mqtt_request *request = c->request;
    const uint64_t version = e->stored ? e->stored->version : 0;
    const uint32_t allowed_count = request->allowed_version == version ? request->allowed_count : 0;
    request->allowed_version = version;
    request->allowed_count = 0;
    struct reader r = reader_of(e->record.subscriptions);
    uint32_t count = 0;
    for (struct mqtt_terms t; mqtt_terms_next(&r, &t); count++) {
        if (count >= allowed_count && !may_take_subscription(c, e, &t)) {
            request->allowed_count = count;
            return false;
        }
    }
    return true;
}

// Returns false if it has closed the connection, or waits for a back end and will then run the step again.
static bool check_earlier(struct mqtt_client *c, const struct earlier *e, mqtt_step_fn *step)
{
    if (!session_vhost(&c->session)) {
        mqtt_close(c, MQTT_UNAVAILABLE, "the vhost is deleted");
        return false;
    }
    if (may_take_over(c, e)) {
        return true;
    }
    if (!mqtt_must_wait(c, step)) {
        mqtt_close(c, MQTT_NOT_AUTHORIZED,
                   "the user may not have the queues or subscriptions of its client id");
    }
    return false;
}

bool mqtt_session_is_allowed(struct mqtt_client *c, mqtt_step_fn *step)
{
    struct earlier e;
    find_earlier(c, &e);
    const bool is_allowed = check_earlier(c, &e, step);
    buf_deinit(&e.adopted);
    return is_allowed;
}

static bool needs_own_queue(struct span subscriptions)
{
    struct reader r = reader_of(subscriptions);
    for (struct mqtt_terms t; mqtt_terms_next(&r, &t);) {
        if (!mqtt_filter_is_shared(t.filter)) {
            return true;
        }
    }
    return false;
}

static void take_record(struct mqtt_client *c, const struct earlier *e)
{
    struct mqtt_service *s = c->service;
    const struct mqtt_record *old = e->stored;
    const bool is_continued = old && !e->is_discarded;
    const bool is_present = c->request->is_present =
        e->keeps_queue || (is_continued && !needs_own_queue(e->record.subscriptions));
    const bool is_will_due =
        !is_present || mqtt_will_delay_s(e->record.will) == 0 || mqtt_will_is_due(s, &e->record);
    struct mqtt_session_record record = is_present ? e->record : (struct mqtt_session_record){0};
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
}

static void replace_earlier(struct mqtt_client *c, const struct earlier *e)
{
    if (c->request->attempts++ == BEGIN_ATTEMPTS_MAX) {
        mqtt_close(c, MQTT_UNAVAILABLE, "the client's earlier session cannot be replaced");
        return;
    }
    for (uint8_t qos = 0; qos < MQTT_SESSION_QUEUES; qos++) {
        const struct broker_queue *q = e->queues[qos];
        struct broker_result why;
        if (q && is_deleted(e, q)) {
            mqtt_wait(c, mqtt_session_begin);
            mqtt_session_queue_delete(c->service, session_vhost(&c->session), q, &c->key, mqtt_broker_done,
                                      c);
            return;
        }
        if (q && broker_queue_refuses(c->service->shared->broker, q, c->session.id, &why)) {
            mqtt_close(c, MQTT_UNAVAILABLE, why.text);
            return;
        }
    }
    take_record(c, e);
}

void mqtt_session_begin(struct mqtt_client *c)
{
    struct earlier e;
    find_earlier(c, &e);
    if (check_earlier(c, &e, mqtt_session_begin)) {
        replace_earlier(c, &e);
    }
    buf_deinit(&e.adopted);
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
