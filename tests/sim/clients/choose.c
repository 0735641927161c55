// SPDX-License-Identifier: Apache-2.0
// Random clients, each within what its protocol and its queue allow. A user has no more permissions than its
// client needs.
#include "node/base/minmax.h"
#include "proto/mqtt/packet.h"
#include "tests/sim/clients/workload.h"

enum { MQTT_PREFETCH = 10 };  // The fixed mqtt.prefetch, which a client before 5.0 cannot lower.

enum sink_kind choose_queue_kind(const struct run *run)
{
    static const enum sink_kind KINDS[] = {SINK_QUORUM,  SINK_QUORUM,  SINK_QUORUM,
                                           SINK_CLASSIC, SINK_CLASSIC, SINK_CLASSIC_ON_RAFT};
    return run->topology.engine ? SINK_QUORUM : KINDS[run_pick(run, sizeof(KINDS) / sizeof(KINDS[0]))];
}

enum sink_kind choose_sink_kind(const struct run *run)
{
    static const enum sink_kind OTHERS[] = {SINK_STREAM, SINK_SESSION, SINK_TEMPORARY};
    return run_chance(run, 3) ? choose_queue_kind(run) : OTHERS[run_pick(run, 3)];
}

struct route *choose_direct_route(struct run *run, const char *vhost, const char *queue, enum sink_kind kind)
{
    struct route *route = topology_route(&run->topology, vhost, "", queue);
    route->is_stream = kind == SINK_STREAM;
    route->is_replicated = kind == SINK_QUORUM || kind == SINK_STREAM;
    return route;
}

void choose_key(const struct run *run, char key[TOPOLOGY_NAME_BYTES])
{
    snprintf(key, TOPOLOGY_NAME_BYTES, "plant.%u.state", run->topology.routes_count);
}

// ---- what publishers and consumers share ----

static const struct client_protocol *choose_general_protocol(const struct run *run)
{
    static const struct client_protocol *const GENERAL[] = {&client_amqp09, &client_amqp09, &client_amqp10,
                                                            &client_amqp10, &client_stomp};
    return GENERAL[run_pick(run, sizeof(GENERAL) / sizeof(GENERAL[0]))];
}

void choose_usual(struct run *run)
{
    run->usual.protocol = run_chance(run, 3) ? choose_general_protocol(run) : NULL;
    run->usual.is_transacted = run_chance(run, 4);
    run->usual.node = run_chance(run, 3) ? world_any_node(run->world) : 0;
}

// `special` is the protocol that only some jobs allow, or NULL. It gets two chances in five.
static const struct client_protocol *choose_protocol(const struct run *run,
                                                     const struct client_protocol *special)
{
    if (run->usual.protocol && !run_chance(run, 4)) {
        return run->usual.protocol;
    }
    if (special && run_pick(run, 5) < 2) {
        return special;
    }
    return choose_general_protocol(run);
}

static struct client_style choose_common(const struct run *run, const struct client_protocol *protocol,
                                         const char *vhost)
{
    struct client_style style = {.protocol = protocol, .user = USER_APP, .vhost = vhost};
    style.heartbeat_s = run_chance(run, 4) ? 0 : 2;
    if (protocol == &client_amqp10) {
        style.heartbeat_s = BROKER_HEARTBEAT_S;
    }
    style.habits = run_chance(run, 4) ? 0 : run_pick(run, HABITS_ALL + 1);
    style.mqtt.version = run_chance(run, 2) ? MQTT_311 : MQTT_5;
    style.transaction_ns = 30 * SIM_MS;
    style.rollback_one_in = 8;
    return style;
}

static bool has_transactions(const struct client_protocol *protocol)
{
    return protocol == &client_amqp09 || protocol == &client_stomp;
}

// ---- publishers ----

void choose_transactions(const struct run *run, struct client_style *style)
{
    style->publishing = PUBLISH_TRANSACTED;
    style->transaction_ns = run_chance(run, 2) ? 2 * SIM_S : 30 * SIM_MS;
    style->rollback_one_in = run_chance(run, 2) ? 2 : 8;
}

struct client_style choose_publisher(struct run *run, const struct route *route,
                                     const struct client_protocol *protocol)
{
    if (!protocol) {
        protocol = choose_protocol(run, *route->exchange   ? &client_mqtt
                                        : route->is_stream ? &client_stream
                                                           : NULL);
    }
    struct client_style style = choose_common(run, protocol, route->vhost);
    style.user = USER_WRITER;
    style.node = min_u32(run->usual.node, world_nodes_count(run->world));
    style.routes[style.routes_count++] = route;
    style.bursts = (uint32_t)run_between(run, 4, 12);
    style.burst_max = run_chance(run, 3) ? 12 : 3;
    style.transient_one_in = run_chance(run, 4) ? 3 : 0;
    if (protocol == &client_stream) {
        style.has_reference = run_chance(run, 2);
        style.user = style.has_reference ? USER_APP : USER_WRITER;  // Asking for a sequence is reading.
    } else if (has_transactions(protocol) && (run->usual.is_transacted || run_chance(run, 4))) {
        choose_transactions(run, &style);
    } else if (run_chance(run, 6)) {
        style.publishing = PUBLISH_UNCONFIRMED;
    }
    if (protocol == &client_mqtt) {
        style.mqtt.publish_qos =
            style.publishing == PUBLISH_UNCONFIRMED ? 0 : (uint8_t)run_between(run, 1, 2);
        style.mqtt.is_persistent = !run_chance(run, 3);
        style.user = style.mqtt.is_persistent ? USER_APP : USER_WRITER;
    }
    return style;
}

// ---- consumers ----

static const struct client_protocol *choose_reader(const struct run *run, const struct sink *sink)
{
    static const struct client_protocol *const TEMPORARY[] = {&client_mqtt, &client_mqtt, &client_mqtt,
                                                              &client_amqp09, &client_stomp};
    if (sink->kind == SINK_SESSION) {
        return &client_mqtt;
    }
    if (sink->kind == SINK_TEMPORARY) {
        return TEMPORARY[run_pick(run, sizeof(TEMPORARY) / sizeof(TEMPORARY[0]))];
    }
    return choose_protocol(run, sink->kind == SINK_STREAM ? &client_stream : NULL);
}

static void choose_subscription(const struct run *run, struct sink *sink, struct client_style *style)
{
    const bool is_persistent = sink->kind == SINK_SESSION;
    const bool is_at_most_once = run_chance(run, is_persistent ? 8 : 2);
    style->mqtt.client_id = sink->is_shared ? NULL : sink->name;
    style->mqtt.is_persistent = is_persistent;
    style->mqtt.subscribe_qos = is_at_most_once ? 0 : (uint8_t)run_between(run, 1, 2);
    style->is_auto_ack = is_at_most_once;
    if (run->has_growing_windows) {
        style->mqtt.version = MQTT_5;  // Its Receive Maximum is what the checks go by.
    } else if (style->mqtt.version != MQTT_5 || style->prefetch > MQTT_PREFETCH) {
        style->prefetch = MQTT_PREFETCH;
    }
    sink->is_direct = !is_persistent && is_at_most_once;
    sink->is_exactly_once = is_persistent && style->mqtt.subscribe_qos == 2 && run->has_replicated_sessions;
}

static void choose_settling(struct run *run, const struct sink *sink, struct client_style *style)
{
    style->is_auto_ack = run_chance(run, 8);
    style->uses_get = style->protocol == &client_amqp09 && sink_has_queue(sink) && run_chance(run, 5);
    style->takes_one = sink_has_queue(sink) && run_chance(run, 8);
    if (style->is_auto_ack) {
        return;
    }
    if (has_transactions(style->protocol) && run_chance(run, 2)) {
        style->publishing = PUBLISH_TRANSACTED;
        run->aimed_faults_left += run->aimed_faults_left > 0 ? 2 : 0;
    }
    style->outcomes = run_pick(run, 1u << (OUTCOME_DISCARD + 1));
    if (style->protocol == &client_stomp) {
        style->outcomes &= ~(1u << OUTCOME_REQUEUE);  // Its only NACK counts as a failure.
    }
}

struct client_style choose_consumer(struct run *run, struct sink *sink,
                                    const struct client_protocol *protocol)
{
    static const uint32_t PREFETCHES[] = {1, 2, 5, 10, CLIENT_PREFETCH_MAX};
    struct client_style style =
        choose_common(run, protocol ? protocol : choose_reader(run, sink), sink->vhost);
    style.user = sink_has_queue(sink) ? USER_READER : USER_APP;
    style.sink = sink;
    style.prefetch = PREFETCHES[run_pick(run, sizeof(PREFETCHES) / sizeof(PREFETCHES[0]))];
    style.think_ns = run_chance(run, 2) ? SIM_MS : 200 * SIM_MS;
    if (style.protocol == &client_mqtt) {
        choose_subscription(run, sink, &style);
    } else if (sink->kind != SINK_STREAM) {
        choose_settling(run, sink, &style);
    }
    sink->is_fragile |= style.is_auto_ack;
    return style;
}

// ---- intruders ----

static const char *session_of(const struct run *run, const struct sink *sink)
{
    uint32_t i = 0;
    while (run->clients[i]->style.sink != sink) {
        i++;
    }
    return sink->is_shared ? run->clients[i]->name : sink->name;
}

void choose_intruder(struct run *run, const struct route *route, struct sink *sink)
{
    struct client_style style;
    if (route) {
        style = choose_publisher(run, route, NULL);
        style.user = run_chance(run, 2) ? USER_READER : USER_NOBODY;
        style.mqtt.is_persistent = style.has_reference = false;
        style.bursts = 40;
        style.burst_max = 1;
    } else {
        struct sink unchanged = *sink;
        style = choose_consumer(run, &unchanged, NULL);
        style.sink = sink;
        style.user = USER_NOBODY;
        style.uses_get = style.mqtt.is_persistent = false;
        // It tries to discard a persistent session by a clean start, and any other subscription to read
        // along.
        style.mqtt.client_id = sink->kind == SINK_SESSION ? session_of(run, sink) : NULL;
    }
    style.is_intruder = true;
    style.habits = 0;
    client_create(run, &style);
}
