// SPDX-License-Identifier: Apache-2.0
// A session's record is only replaced on the condition that it has the version that the writer saw. That
// fences a connection that was taken over, and lets exactly one writer publish a will.
#include "node/protocol/mqtt/client.h"

enum { RECORD_VERSION = 1, WRITE_TIMEOUT_MS = 10000 };

static const char *const kind_names[MQTT_RECORD_KINDS] = {"sessions", "retained"};

static struct meta_path path_of(enum mqtt_record_kind kind, const struct mqtt_key *key)
{
    return (struct meta_path){
        3, {span_str(BROKER_UNROUTED_ROOT), span_str(kind_names[kind]), mqtt_key_span(key)}};
}

// ---- the worker's copy ----

static void forget(struct mqtt_store *store, enum mqtt_record_kind kind, struct mqtt_record *record)
{
    store->bytes[kind] -= record->payload.len;
    free(record);
}

static void note_change(struct mqtt_service *s, enum mqtt_record_kind kind, const struct meta_change *change)
{
    struct mqtt_store *store = &s->store;
    const struct span name = change->path->names[2];
    struct mqtt_record *old = map_get_bytes(&store->records[kind], name);
    if (old) {
        forget(store, kind, old);
    }
    if (change->is_deleted) {
        map_remove_bytes(&store->records[kind], name);
        return;
    }
    struct mqtt_record *record = mem_alloc(sizeof(*record) + change->payload.len);
    *record = (struct mqtt_record){.version = change->version,
                                   .generation = store->generation,
                                   .payload = span_of(record + 1, change->payload.len)};
    memcpy(record->key.digits, name.ptr, name.len);
    memcpy(record + 1, change->payload.ptr, change->payload.len);
    store->bytes[kind] += record->payload.len;
    map_put_bytes(&store->records[kind], name, record);
}

static void on_change(void *ctx, const struct meta_change *change)
{
    struct mqtt_service *s = ctx;
    const struct meta_path *p = change->path;
    if (p->depth != 3 || !span_equal(p->names[0], span_str(BROKER_UNROUTED_ROOT)) ||
        p->names[2].len != sizeof(struct mqtt_key) || (change->payload.len == 0 && !change->is_deleted)) {
        return;
    }
    if (span_equal(p->names[1], span_str(kind_names[MQTT_RETAINED]))) {
        note_change(s, MQTT_RETAINED, change);
    } else if (span_equal(p->names[1], span_str(kind_names[MQTT_SESSIONS]))) {
        note_change(s, MQTT_SESSIONS, change);
        for (struct mqtt_client *c = map_get_bytes(&s->clients, p->names[2]); c; c = c->same_key) {
            mqtt_schedule(c);  // It may have lost its session.
        }
    }
}

static void on_reset(void *ctx)
{
    struct mqtt_service *s = ctx;
    s->store.generation++;
}

static void on_loaded(void *ctx, uint64_t index)
{
    (void)index;
    struct mqtt_store *store = &((struct mqtt_service *)ctx)->store;
    store->is_loaded = true;
    for (enum mqtt_record_kind kind = 0; kind < MQTT_RECORD_KINDS; kind++) {
        uint32_t pos = 0;
        for (struct mqtt_record *record; (record = map_next(&store->records[kind], &pos, NULL, NULL));) {
            if (record->generation != store->generation) {
                map_remove_bytes(&store->records[kind], mqtt_key_span(&record->key));
                forget(store, kind, record);
            }
        }
    }
}

void mqtt_store_init(struct mqtt_service *s)
{
    for (enum mqtt_record_kind kind = 0; kind < MQTT_RECORD_KINDS; kind++) {
        map_init_bytes(&s->store.records[kind]);
    }
    metastore_subscribe(
        s->metastore, s->shared->cluster.worker,
        &(struct meta_subscriber){.change = on_change, .reset = on_reset, .loaded = on_loaded, .ctx = s});
}

const struct mqtt_record *mqtt_store_find(const struct mqtt_service *s, enum mqtt_record_kind kind,
                                          const struct mqtt_key *key)
{
    return map_get_bytes(&s->store.records[kind], mqtt_key_span(key));
}

static void submit(struct mqtt_service *s, struct meta_command *command, meta_done_fn *done, void *ctx)
{
    metastore_submit(s->metastore, s->shared->cluster.worker, command, WRITE_TIMEOUT_MS, done, ctx);
    meta_command_deinit(command);
}

static void keep_while_vhost(struct meta_command *command, struct span vhost)
{
    meta_keep_while(command, &(struct meta_path){2, {span_str("vhosts"), vhost}}, false);
}

void mqtt_store_delete(struct mqtt_service *s, enum mqtt_record_kind kind, const struct mqtt_record *record,
                       meta_done_fn *done, void *ctx)
{
    const struct meta_path path = path_of(kind, &record->key);
    struct meta_command command;
    meta_command_init(&command);
    meta_delete(&command, &path, META_IF_VERSION, record->version);
    submit(s, &command, done, ctx);
}

// ---- sessions ----

static void put_session(struct buf *to, const struct mqtt_session_record *r)
{
    buf_u8(to, RECORD_VERSION);
    buf_str8(to, r->vhost);
    buf_str16(to, r->client_id);
    buf_u32(to, r->node_id);
    buf_u64(to, r->incarnation);
    buf_u64(to, r->connection);
    buf_u64(to, (uint64_t)r->offline_since_ms);
    buf_u32(to, r->expiry_s);
    buf_str32(to, r->will);
    buf_str32(to, r->subscriptions);
    buf_str32(to, r->receipts);
    buf_str32(to, r->flights);
}

bool mqtt_session_record_read(struct span payload, struct mqtt_session_record *out)
{
    struct reader r = reader_of(payload);
    const uint8_t version = reader_u8(&r);
    out->vhost = reader_str8(&r);
    out->client_id = reader_str16(&r);
    out->node_id = reader_u32(&r);
    out->incarnation = reader_u64(&r);
    out->connection = reader_u64(&r);
    out->offline_since_ms = (int64_t)reader_u64(&r);
    out->expiry_s = reader_u32(&r);
    out->will = reader_str32(&r);
    out->subscriptions = reader_str32(&r);
    out->receipts = reader_str32(&r);
    out->flights = reader_str32(&r);
    return !r.is_bad && version == RECORD_VERSION;
}

void mqtt_stored_subscription_put(struct buf *to, struct span filter, uint8_t options, uint32_t id)
{
    buf_str8(to, filter);
    buf_u8(to, options);
    buf_u32(to, id);
}

bool mqtt_stored_subscription_next(struct reader *r, struct span *filter, uint8_t *options, uint32_t *id)
{
    *filter = reader_str8(r);
    *options = reader_u8(r);
    *id = reader_u32(r);
    return !r->is_bad;
}

bool mqtt_sessions_are_full(const struct mqtt_service *s)
{
    return s->store.bytes[MQTT_SESSIONS] >= s->settings.sessions_bytes_max;
}

bool mqtt_sessions_are_overfull(const struct mqtt_service *s)
{
    return s->store.bytes[MQTT_SESSIONS] / 2 >= s->settings.sessions_bytes_max;
}

struct session_write {
    struct mqtt_service *service;
    struct buf old;  // The payload that is replaced, if it is needed afterwards.
    bool publishes_will, leaves_shared_queues, deletes_queue;
    meta_done_fn *done;
    void *ctx;
};

static void ignore_deletion(void *ctx, const struct broker_result *r)
{
    (void)ctx;
    (void)r;  // A queue that stays is deleted by its x-expires, or by the next clean start.
}

static void clean_up(const struct session_write *w, const struct mqtt_session_record *old)
{
    struct mqtt_service *s = w->service;
    if (w->publishes_will && old->will.len > 0) {
        mqtt_will_publish(s, old->vhost, old->client_id, old->will);
    }
    struct reader r = reader_of(old->subscriptions);
    uint8_t options;
    uint32_t id;
    for (struct span filter;
         w->leaves_shared_queues && mqtt_stored_subscription_next(&r, &filter, &options, &id);) {
        if (mqtt_filter_is_shared(filter)) {
            mqtt_shared_queue_abandon(s, old->vhost, filter);
        }
    }
    const struct mqtt_key key = mqtt_key_for(old->vhost, old->client_id);
    const struct mqtt_name name = mqtt_session_queue_name(old->client_id, 1);
    struct broker_vhost *v = broker_vhost_find(s->shared->broker, old->vhost);
    if (w->deletes_queue && v && broker_queue_find(v, span_str(name.text)) &&
        !mqtt_store_find(s, MQTT_SESSIONS, &key)) {
        broker_queue_delete(s->shared->broker, v, BROKER_ITSELF,
                            &(struct broker_queue_delete){.name = span_str(name.text), .is_operator = true},
                            ignore_deletion, NULL);
    }
}

static void on_session_written(void *ctx, const struct meta_result *result)
{
    struct session_write *w = ctx;
    struct mqtt_session_record old;
    if (result->rc == RC_OK && mqtt_session_record_read(buf_span(&w->old), &old)) {
        clean_up(w, &old);
    }
    w->done(w->ctx, result);
    buf_deinit(&w->old);
    free(w);
}

void mqtt_session_write(struct mqtt_service *s, const struct mqtt_session_change *change, meta_done_fn *done,
                        void *ctx)
{
    const struct mqtt_record *old = change->old;
    struct session_write *w = mem_alloc(sizeof(*w));
    *w = (struct session_write){.service = s,
                                .publishes_will = change->publishes_will,
                                .leaves_shared_queues = change->leaves_shared_queues,
                                .deletes_queue = change->deletes_queue,
                                .done = done,
                                .ctx = ctx};
    if (old && (w->publishes_will || w->leaves_shared_queues || w->deletes_queue)) {
        buf_span_bytes(&w->old, old->payload);
    }
    if (!change->record) {
        assert(old);
        mqtt_store_delete(s, MQTT_SESSIONS, old, on_session_written, w);
        return;
    }
    const struct meta_path path = path_of(MQTT_SESSIONS, change->key);
    struct buf payload = {0};
    put_session(&payload, change->record);
    struct meta_command command;
    meta_command_init(&command);
    meta_put(&command, &path, buf_span(&payload), old ? META_IF_VERSION : META_IF_ABSENT,
             old ? old->version : 0);
    if (!old) {
        keep_while_vhost(&command, change->record->vhost);
    }
    buf_deinit(&payload);
    submit(s, &command, on_session_written, w);
}

// ---- retained messages ----

static bool fits(const struct mqtt_service *s, const struct mqtt_record *old, size_t bytes)
{
    const uint64_t others = s->store.bytes[MQTT_RETAINED] - (old ? old->payload.len : 0);
    return bytes <= META_PAYLOAD_MAX && others + bytes <= s->settings.retained_bytes_max &&
           (old || map_count(&s->store.records[MQTT_RETAINED]) < s->settings.retained_max);
}

bool mqtt_retain(struct mqtt_service *s, struct span vhost, const struct mqtt_message *m, meta_done_fn *done,
                 void *ctx)
{
    const struct mqtt_key key = mqtt_key_for(vhost, m->topic);
    const struct meta_path path = path_of(MQTT_RETAINED, &key);
    s->own_header.len = 0;
    mqtt_message_put_header(&s->own_header, m);
    struct buf payload = {0};
    buf_u8(&payload, RECORD_VERSION);
    buf_str8(&payload, vhost);
    buf_str32(&payload, buf_span(&s->own_header));
    if (m->payload.len > 0 &&
        !fits(s, mqtt_store_find(s, MQTT_RETAINED, &key), payload.len + m->payload.len)) {
        buf_deinit(&payload);
        return false;
    }
    struct meta_command command;
    meta_command_init(&command);
    if (m->payload.len > 0) {
        buf_span_bytes(&payload, m->payload);
        meta_put(&command, &path, buf_span(&payload), META_IF_ANY, 0);
        keep_while_vhost(&command, vhost);
    } else {
        meta_delete(&command, &path, META_IF_ANY, 0);
    }
    buf_deinit(&payload);
    submit(s, &command, done, ctx);
    return true;
}

bool mqtt_retained_read(const struct mqtt_record *record, struct span *vhost, struct mqtt_message *out)
{
    struct reader r = reader_of(record->payload);
    const uint8_t version = reader_u8(&r);
    *vhost = reader_str8(&r);
    const struct span own_header = reader_str32(&r);
    return version == RECORD_VERSION && mqtt_message_read(own_header, reader_span(&r, reader_left(&r)), out);
}

bool mqtt_message_has_expired(const struct mqtt_service *s, const struct mqtt_message *m)
{
    return m->has_expiry && mqtt_wall_ms(s) - m->published_at_ms > m->expiry_s * INT64_C(1000);
}
