// SPDX-License-Identifier: Apache-2.0
// Starting, pausing and ending the consumers of a client.
#include "node/base/log.h"
#include "node/base/moves.h"
#include "node/base/reply_code.h"
#include "node/protocol/mqtt/outbox/outbox.h"

enum { QOS0_PREFETCH = 256 };  // Such a message is acknowledged as soon as it is in the output.

#define TO_END (MOVE_TO(MQTT_SOURCE_ENDING) | MOVE_TO(MQTT_SOURCE_ABANDONING))
static const uint32_t SOURCE_MOVES[MQTT_SOURCE_STATES] = {
    [MQTT_SOURCE_RUNNING] = MOVE_TO(MQTT_SOURCE_SYNCING) | TO_END,
    [MQTT_SOURCE_SYNCING] = MOVE_TO(MQTT_SOURCE_SYNCED) | TO_END,
    [MQTT_SOURCE_SYNCED] = MOVE_TO(MQTT_SOURCE_RUNNING) | TO_END,
};

void mqtt_source_move(struct mqtt_source *source, enum mqtt_source_state next)
{
    assert(move_is_allowed(SOURCE_MOVES, source->state, next));
    source->state = next;
}

static struct mqtt_source *source_of(struct subscription *consumer)
{
    return container_of(consumer, struct mqtt_source, consumer);
}

void mqtt_sources_init(struct mqtt_client *c)
{
    map_init_u64(&c->sources.all);
}

void mqtt_sources_load(struct mqtt_client *c, uint8_t flags)
{
    c->sources.has_unsent_copies = (flags & MQTT_HAS_UNSENT) && !(flags & MQTT_LACKS_FLIGHTS);
}

void mqtt_sources_deinit(struct mqtt_client *c)
{
    map_deinit(&c->sources.all);
}

void mqtt_sources_open_cursor(const struct mqtt_sources *sources, struct map_cursor *at)
{
    map_cursor_open(at, &sources->all);
}

// ---- flow control ----

static bool is_paused(const struct mqtt_source *source)
{
    return (source->client->sources.paused_ways & MQTT_WAY(source->way)) != 0;
}

static unsigned ways_to_pause(const struct mqtt_client *c)
{
    if (c->state != MQTT_OPEN || !connection_has_room(&c->conn) ||
        mqtt_flights_unsent_bytes(&c->flights) >= c->conn.window) {
        return MQTT_ALL_WAYS;
    }
    return MQTT_ALL_WAYS & ~mqtt_outbox_open_ways(c);
}

static void set_paused(struct mqtt_client *c, unsigned ways)
{
    if (c->sources.paused_ways == ways) {
        return;
    }
    c->sources.paused_ways = (uint8_t)ways;
    uint32_t pos = 0;
    for (struct mqtt_source *source; (source = map_next(&c->sources.all, &pos, NULL, NULL));) {
        subscription_pause(&source->consumer, is_paused(source));
    }
}

void mqtt_sources_pause(struct mqtt_client *c)
{
    set_paused(c, c->sources.paused_ways | ways_to_pause(c));
}

void mqtt_sources_turn(struct mqtt_client *c)
{
    set_paused(c, ways_to_pause(c));
    if (c->sources.paused_ways != MQTT_ALL_WAYS) {
        uint32_t pos = 0;
        for (struct mqtt_source *source;
             c->sources.has_untaken && (source = map_next(&c->sources.all, &pos, NULL, NULL));) {
            if (source->untaken_bytes > 0) {
                subscription_taken(&source->consumer, source->untaken_bytes);
            }
            source->untaken_bytes = 0;
        }
        c->sources.has_untaken = false;
    }
}

void mqtt_sources_set_prefetch(struct mqtt_client *c, uint32_t window)
{
    uint32_t pos = 0;
    for (struct mqtt_source *source; (source = map_next(&c->sources.all, &pos, NULL, NULL));) {
        if (source != c->sources.own[0]) {
            subscription_set_prefetch(&source->consumer, window);
        }
    }
}

// ---- what the queue reports ----

bool mqtt_source_has_unsent_copy(const struct mqtt_source *source, const struct queue_message *m)
{
    return source->client->sources.has_unsent_copies && source->way != MQTT_BY_SHARED_QUEUE &&
           m->position > source->position;
}

static void on_deliver(struct subscription *consumer, const struct queue_message *stored)
{
    struct mqtt_source *source = source_of(consumer);
    struct mqtt_client *c = source->client;
    source->untaken_bytes += stored->body.len;
    c->sources.has_untaken = true;
    mqtt_schedule(c);
    if (mqtt_is_closed(c) || (source->shared_filter.len > 0 && !source->shared)) {
        return;  // It goes back when the source ends.
    }
    mqtt_deliver_queued(source, stored);
    mqtt_sources_pause(c);
}

static bool on_takes(struct subscription *consumer, uint64_t bytes)
{
    struct mqtt_client *c = source_of(consumer)->client;
    if (bytes == BUDGET_GRANTED) {
        const bool has_turn = (mqtt_outbox_open_ways(c) & MQTT_WAY(source_of(consumer)->way)) != 0;
        return c->state == MQTT_OPEN && has_turn && connection_takes(&c->conn, bytes);
    }
    return connection_takes(&c->conn, bytes) && !is_paused(source_of(consumer));
}

static bool is_joining(const struct mqtt_source *source)
{
    return source->shared && source->shared->is_joining;
}

static void on_started(struct subscription *consumer)
{
    if (is_joining(source_of(consumer))) {
        mqtt_unblock(source_of(consumer)->client);
    }
}

static void on_lost(struct subscription *consumer, const struct session_error *why)
{
    struct mqtt_client *c = source_of(consumer)->client;
    if (is_joining(source_of(consumer))) {
        mqtt_unblock(c);
    } else {
        mqtt_close(c, why->code == REPLY_NOT_FOUND ? MQTT_ADMINISTRATIVE : MQTT_FAILED, why->text);
    }
}

// ---- starting and ending ----

// A quorum queue puts returned messages behind those that were returned before. Without a succession, a
// session therefore takes all its unacknowledged ones at once, even beyond its window, and they go back
// together.
static uint32_t prefetch_of(const struct mqtt_client *c, bool is_shared, uint8_t qos)
{
    if (qos == 0) {
        return QOS0_PREFETCH;
    }
    return is_shared || mqtt_takeover_succession(&c->takeover) != 0
               ? mqtt_window_size(&c->window)
               : max_u32(mqtt_window_size(&c->window),
                         min_u32(mqtt_flights_inherited_count(&c->flights), c->service->settings.window_max));
}

struct mqtt_source *mqtt_source_start(struct mqtt_client *c, const struct broker_queue *q,
                                      struct mqtt_subscription *shared, uint8_t qos)
{
    static const struct subscription_callbacks callbacks = {
        .started = on_started, .deliver = on_deliver, .lost = on_lost, .takes = on_takes};
    struct mqtt_source *source = mem_zalloc(sizeof(*source));
    const struct subscription_config config = {
        .callbacks = &callbacks,
        .protocol = mqtt_metrics(c),
        .consume = {.prefetch = prefetch_of(c, shared != NULL, qos),
                    .tag = span_str("mqtt"),
                    .succession = shared ? 0 : mqtt_takeover_succession(&c->takeover)}};
    struct session_error error;
    if (!topology_queue_find(&c->session, q->name, &error) ||
        !subscription_start(&source->consumer, &c->session, q, &config, &error)) {
        log_warning("connection %s: %s", c->session.name, error.text);
        free(source);
        return NULL;
    }
    source->client = c;
    source->shared = shared;
    source->way = shared ? MQTT_BY_SHARED_QUEUE : (enum mqtt_way)qos;
    if (shared) {
        buf_span_bytes(&source->shared_filter, shared->terms.filter);
        mqtt_fence_start(source);
    }
    list_init(&source->wait.link);
    map_put(&c->sources.all, (uintptr_t)source, source);
    subscription_pause(&source->consumer, is_paused(source));
    if (shared) {
        shared->source = source;
    } else {
        c->sources.own[qos] = source;
    }
    return source;
}

static void on_ended(struct queue_wait *w)
{
    struct mqtt_source *source = container_of(w, struct mqtt_source, wait);
    struct mqtt_client *c = source->client;
    if (source->state == MQTT_SOURCE_ABANDONING && source->shared_filter.len > 0) {
        mqtt_shared_queue_abandon(c->service, c->session.vhost_name, buf_span(&source->shared_filter),
                                  source->consumer.group);
    }
    c->sources.ending_count--;
    mqtt_schedule(c);
    buf_deinit(&source->shared_filter);
    free(source);
}

// The next connection's consumer puts what has come back in its order again.
static bool gives_back(const struct mqtt_source *source)
{
    return source->way != MQTT_BY_SHARED_QUEUE && mqtt_takeover_succession(&source->client->takeover) != 0;
}

void mqtt_source_give_back(struct mqtt_source *source, uint64_t number)
{
    if (gives_back(source)) {
        subscription_settle(&source->consumer, number, number, QUEUE_WITHHELD);
    }
}

void mqtt_source_end(struct mqtt_source *source, enum queue_end cause, bool is_abandoned)
{
    struct mqtt_client *c = source->client;
    map_remove(&c->sources.all, (uintptr_t)source);
    if (gives_back(source) && (is_paused(source) || mqtt_flights_have_unsent(&c->flights))) {
        subscription_revoke(&source->consumer);  // What is marked as redelivered is not sent at QoS 0.
    }
    mqtt_outbox_forget_source(source);
    mqtt_fence_end(source);
    mqtt_handovers_forget_source(source);
    mqtt_flights_forget_source(c, source);
    if (source->shared) {
        source->shared->source = NULL;
    }
    for (uint8_t qos = 0; qos <= 1; qos++) {
        c->sources.own[qos] = c->sources.own[qos] == source ? NULL : c->sources.own[qos];
    }
    mqtt_source_move(source, is_abandoned ? MQTT_SOURCE_ABANDONING : MQTT_SOURCE_ENDING);
    list_remove(&source->wait.link);
    source->wait.done = on_ended;
    c->sources.ending_count++;
    if (!subscription_end(&source->consumer, cause, &source->wait)) {
        on_ended(&source->wait);
    }
}

void mqtt_sources_end(struct mqtt_client *c, bool keeps_own)
{
    uint32_t pos = 0;
    for (struct mqtt_source *source; (source = map_next(&c->sources.all, &pos, NULL, NULL));) {
        if (source->shared || !keeps_own) {
            const bool is_unsubscribed = source->way == MQTT_BY_SHARED_QUEUE && !source->shared;
            mqtt_source_end(source, QUEUE_END_DISCONNECTED,
                            is_unsubscribed || !mqtt_session_outlasts_connection(c));
        }
    }
}
