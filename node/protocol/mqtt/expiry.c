// SPDX-License-Identifier: Apache-2.0
// What happens to stored sessions and retained messages while no client is there.
//
// The first worker of the live node with the lowest id looks through the records a few times a second. If two
// nodes do so at once, the conditions of their writes let only one of them act.
#include "node/base/slice.h"
#include "node/broker/nodes.h"
#include "node/protocol/mqtt/client.h"

enum {
    SWEEP_PAUSE_MS = 200,
    SWEEP_PAUSE_NS_PER_RECORD = 20000,  // This keeps the sweeps to about one percent of the worker's time.
    SWEEP_RECORDS_PER_TURN = 1000,
    SWEEP_WRITES_MAX = 256,
    COUNT_TIMEOUT_MS = 10000,
};

static bool is_over(const struct mqtt_service *s, const struct mqtt_session_record *r, uint32_t seconds)
{
    return r->offline_since_ms != 0 && seconds != UINT32_MAX &&
           mqtt_wall_ms(s) - r->offline_since_ms >= seconds * INT64_C(1000);
}

bool mqtt_session_has_expired(const struct mqtt_service *s, const struct mqtt_session_record *r)
{
    return is_over(s, r, r->expiry_s) || (r->offline_since_ms != 0 && r->expiry_s == 0);
}

static bool has_lost_its_node(const struct mqtt_service *s, const struct mqtt_session_record *r)
{
    const struct session_cluster *own = &s->shared->cluster;
    if (r->node_id == own->node_id) {
        return r->incarnation != own->incarnation;
    }
    return broker_node_is_retired(s->shared->broker, r->node_id) ||
           queue_node_ends_at(s->shared->queues, r->node_id, r->incarnation) <= mqtt_now_ns(s);
}

static void on_written(void *ctx, const struct meta_result *result)
{
    (void)result;  // The next sweep tries again.
    ((struct mqtt_service *)ctx)->store.sweep_writes--;
}

static void sweep_session(struct mqtt_service *s, const struct mqtt_record *old)
{
    struct mqtt_session_record r;
    if (!mqtt_session_record_read(old->payload, &r)) {
        return;
    }
    struct mqtt_session_change change = {.key = &old->key, .old = old, .record = &r};
    const bool is_orphaned = r.offline_since_ms == 0 && has_lost_its_node(s, &r);
    if (is_orphaned) {
        r.offline_since_ms = mqtt_wall_ms(s);
    }
    if (mqtt_session_has_expired(s, &r)) {
        change.record = NULL;
        change.publishes_will = change.leaves_shared_queues = change.deletes_queue = true;
    } else if (r.will.len > 0 && is_over(s, &r, mqtt_will_delay_s(r.will))) {
        r.will.len = 0;
        change.publishes_will = true;
    } else if (!is_orphaned) {
        return;
    }
    s->store.sweep_writes++;
    mqtt_session_write(s, &change, on_written, s);
}

static void sweep_retained(struct mqtt_service *s, const struct mqtt_record *record)
{
    struct span vhost;
    struct mqtt_message m;
    if (mqtt_retained_read(record, &vhost, &m) && mqtt_message_has_expired(s, &m)) {
        s->store.sweep_writes++;
        mqtt_store_delete(s, MQTT_RETAINED, record, on_written, s);
    }
}

static uint64_t records_count(const struct mqtt_store *store)
{
    return (uint64_t)map_count(&store->records[MQTT_SESSIONS]) + map_count(&store->records[MQTT_RETAINED]);
}

uint64_t mqtt_expiry_next(const struct mqtt_service *s)
{
    const struct mqtt_store *store = &s->store;
    if (store->is_sweeping) {
        return store->sweep_writes < SWEEP_WRITES_MAX ? 0 : UINT64_MAX;
    }
    const bool is_needed = s->shared->cluster.worker == 0 && store->is_loaded && records_count(store) > 0;
    return is_needed && store->sweep_writes == 0 ? store->sweep_at_ns : UINT64_MAX;
}

static void pause_sweeps(struct mqtt_service *s)
{
    s->store.is_sweeping = false;
    s->store.sweep_at_ns = mqtt_now_ns(s) + (uint64_t)SWEEP_PAUSE_MS * MQTT_NS_PER_MS +
                           records_count(&s->store) * SWEEP_PAUSE_NS_PER_RECORD;
}

void mqtt_expiry_turn(struct mqtt_service *s)
{
    struct mqtt_store *store = &s->store;
    const uint64_t due_ns = mqtt_expiry_next(s);
    if (due_ns == UINT64_MAX || due_ns > mqtt_now_ns(s)) {
        return;
    }
    if (!store->is_sweeping && !mqtt_is_first_live_node(s)) {
        pause_sweeps(s);
        return;
    }
    for (enum mqtt_record_kind kind = 0; !store->is_sweeping && kind < MQTT_RECORD_KINDS; kind++) {
        map_cursor_open(&store->sweeps[kind], &store->records[kind]);
    }
    store->is_sweeping = true;
    for (int i = 0; i < SWEEP_RECORDS_PER_TURN && store->sweep_writes < SWEEP_WRITES_MAX; i++) {
        const struct mqtt_record *record;
        if ((record = map_cursor_next(&store->sweeps[MQTT_SESSIONS]))) {
            sweep_session(s, record);
        } else if ((record = map_cursor_next(&store->sweeps[MQTT_RETAINED]))) {
            sweep_retained(s, record);
        } else {
            pause_sweeps(s);
            return;
        }
    }
}

// ---- the queues of shared subscriptions ----

struct search {
    struct mqtt_service *service;
    struct map_cursor sessions;
    struct buf vhost, filter;
    uint64_t group;  // Of the queue whose consumers are being counted.
    bool is_found;
};

static bool search_step(void *ctx)
{
    struct search *search = ctx;
    const struct mqtt_record *record = map_cursor_next(&search->sessions);
    struct mqtt_session_record session;
    if (record && mqtt_session_record_read(record->payload, &session) &&
        span_equal(session.vhost, buf_span(&search->vhost))) {
        struct reader r = reader_of(session.subscriptions);
        uint8_t options;
        uint32_t id;
        for (struct span filter; mqtt_stored_subscription_next(&r, &filter, &options, &id);) {
            search->is_found |= span_equal(filter, buf_span(&search->filter));
        }
    }
    return record && !search->is_found;
}

static void search_free(void *ctx, const struct broker_result *result)
{
    (void)result;  // A queue that stays is deleted by its x-expires.
    struct search *search = ctx;
    buf_deinit(&search->vhost);
    buf_deinit(&search->filter);
    free(search);
}

static const struct broker_queue *queue_of(const struct search *search, struct broker_vhost **v)
{
    const struct mqtt_name name = mqtt_shared_queue_name(buf_span(&search->filter));
    *v = broker_vhost_find(search->service->shared->broker, buf_span(&search->vhost));
    return *v ? broker_queue_find(*v, span_str(name.text)) : NULL;
}

// Not every queue type can be deleted on the condition that it is unused, so its consumers are counted first.
// A member that joins between the two is disconnected, and gets a new queue when it comes back.
static void on_counted(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct search *search = ctx;
    struct broker_vhost *v;
    const struct broker_queue *q = rc == RC_OK && info->consumers == 0 ? queue_of(search, &v) : NULL;
    if (q && q->target->group == search->group) {
        broker_queue_delete(search->service->shared->broker, v, BROKER_ITSELF,
                            &(struct broker_queue_delete){.name = q->name}, search_free, search);
    } else {
        search_free(search, NULL);
    }
}

static void search_done(void *ctx)
{
    struct search *search = ctx;
    map_cursor_close(&search->sessions);
    struct broker_vhost *v;
    const struct broker_queue *q = search->is_found ? NULL : queue_of(search, &v);
    if (q) {
        search->group = q->target->group;
        queue_info_get(search->service->shared->queues, q->target, COUNT_TIMEOUT_MS, on_counted, search);
    } else {
        search_free(search, NULL);
    }
}

// A lasting member may just have subscribed through another node, so the search follows a read barrier.
static void search_start(void *ctx, const struct broker_result *result)
{
    (void)result;
    struct search *search = ctx;
    map_cursor_open(&search->sessions, &search->service->store.records[MQTT_SESSIONS]);
    slice_start("looking for members of a shared MQTT subscription", search_step, search_done, search);
}

void mqtt_shared_queue_abandon(struct mqtt_service *s, struct span vhost, struct span filter)
{
    struct search *search = mem_zalloc(sizeof(*search));
    search->service = s;
    buf_span_bytes(&search->vhost, vhost);
    buf_span_bytes(&search->filter, filter);
    broker_read_barrier(s->shared->broker, search_start, search);
}
