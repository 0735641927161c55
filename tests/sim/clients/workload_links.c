// SPDX-License-Identifier: Apache-2.0
// Messages that the broker itself passes on: through shovels, federated exchanges and queues, and as dead
// letters. Links run from the far vhost to the near one, within the cluster or over sockets.
#include "tests/sim/clients/workload.h"
#include "tests/sim/node/clocks.h"

enum { NAME_BYTES = TOPOLOGY_NAME_BYTES };

static void set_text(json_t *object, const char *prefix, const char *key, const char *value)
{
    char name[NAME_BYTES];
    snprintf(name, sizeof(name), "%s%s", prefix, key);
    json_object_set_new(object, name, json_string(value));
}

// The heartbeats are short enough for a link to find a dead node within the time that it has to recover.
static json_t *socket_uris(const struct run *run, const char *vhost, bool is_amqp10)
{
    json_t *uris = json_array();
    const char *path = strcmp(vhost, NEAR_VHOST) == 0 ? "%2F" : vhost;
    for (uint32_t node = 1; node <= world_nodes_count(run->world); node++) {
        const char *host = world_node_host(run->world, node);
        json_array_append_new(uris, json_sprintf("amqp://" USER_APP ":" PASSWORD
                                                 "@%s%s%s%s&connection_timeout=2000",
                                                 host, is_amqp10 ? "?hostname=vhost:" : "/", path,
                                                 is_amqp10 ? "&idle_time_out=2000" : "?heartbeat=1"));
    }
    return uris;
}

static json_t *local_uri(const char *vhost)
{
    return json_sprintf("amqp:///%s", strcmp(vhost, NEAR_VHOST) == 0 ? "%2F" : vhost);
}

static struct sink *add_sink(struct run *run, struct route *route, enum sink_kind kind, bool is_fragile)
{
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, kind);
    sink->is_forwarded = true;
    sink->is_fragile |= is_fragile;
    route_add_sink(route, sink);
    return sink;
}

static struct sink *add_subscriber(struct run *run, struct route *route, const char *key, bool is_fragile)
{
    struct sink *sink = add_sink(run, route, choose_sink_kind(run), is_fragile);
    topology_subscribe(&run->topology, sink, key);
    add_client(run, choose_consumer(run, sink, NULL));
    return sink;
}

// Returns whether the mode can lose messages.
static bool choose_terms(const struct run *run, json_t *link, const char *prefetch_key)
{
    const bool is_on_publish = run_chance(run, 8);
    json_object_set_new(link, "ack-mode", json_string(is_on_publish ? "on-publish" : "on-confirm"));
    json_object_set_new(link, prefetch_key, json_integer(run_chance(run, 2) ? 2 : 100));
    json_object_set_new(link, "reconnect-delay", json_integer(1));
    return is_on_publish;
}

// ---- shovels ----

// `queue` is NULL if the end is `key` on TOPIC_EXCHANGE.
static void choose_end(const struct run *run, json_t *shovel, const char *side, const char *vhost,
                       const char *queue, const char *key)
{
    static const char *const PROTOCOLS[] = {"local", "amqp091", "amqp091", "amqp10"};
    const uint32_t choice = run_pick(run, 4);
    const bool is_amqp10 = choice == 3;
    char text[2 * NAME_BYTES];
    set_text(shovel, side, "protocol", PROTOCOLS[choice]);
    snprintf(text, sizeof(text), "%suri", side);
    json_object_set_new(shovel, text, choice < 2 ? local_uri(vhost) : socket_uris(run, vhost, is_amqp10));
    if (is_amqp10) {
        snprintf(text, sizeof(text), "%s%s", queue ? "/queues/" : "/exchanges/" TOPIC_EXCHANGE "/",
                 queue ? queue : key);
        set_text(shovel, side, "address", text);
    } else if (queue) {
        set_text(shovel, side, "queue", queue);
    } else {
        set_text(shovel, side, "exchange", TOPIC_EXCHANGE);
        set_text(shovel, side, "exchange-key", key);
    }
}

static void add_shovel(struct run *run)
{
    struct topology *t = &run->topology;
    char source[NAME_BYTES], key[NAME_BYTES];
    snprintf(source, sizeof(source), "outbox%u", t->routes_count);
    choose_key(run, key);
    const enum sink_kind kind = run_chance(run, 5) ? SINK_STREAM : choose_queue_kind(run);
    topology_queue(t, FAR_VHOST, source, kind);
    struct route *route = choose_direct_route(run, FAR_VHOST, source, kind);

    json_t *shovel = json_object();
    const bool is_fragile = choose_terms(run, shovel, "src-prefetch-count");
    choose_end(run, shovel, "src-", FAR_VHOST, source, NULL);
    if (kind == SINK_STREAM) {
        json_object_set_new(shovel, "src-consumer-args", json_pack("{s:s}", "x-stream-offset", "first"));
    }
    if (run_chance(run, 2)) {
        struct sink *sink = add_subscriber(run, route, key, is_fragile);
        // An AMQP 1.0 destination releases a message while it has no route, and the shovel tries it again
        // later.
        sink->is_unordered = sink->kind == SINK_TEMPORARY;
        choose_end(run, shovel, "dest-", NEAR_VHOST, NULL, key);
    } else {
        struct sink *sink =
            add_sink(run, route, run_chance(run, 5) ? SINK_STREAM : choose_queue_kind(run), is_fragile);
        add_client(run, choose_consumer(run, sink, NULL));
        choose_end(run, shovel, "dest-", NEAR_VHOST, sink->name, NULL);
    }
    topology_parameter(t, "shovel", source, shovel);
    t->links_count++;
    add_client(run, choose_publisher(run, route, NULL));
}

static void on_drain_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct world *w = ((struct run *)arg)->world;
    const uint32_t node = world_queue_leader(w, FAR_VHOST, "outbox0");
    if (node != 0 && world_inject(w, WORLD_MAINTENANCE, node, 0, 3 * SIM_S)) {
        world_stall_connection(w, node, node % 3 + 1);
        world_stall_connection(w, node, (node + 1) % 3 + 1);
    }
}

static void drain_soon(struct run *run)
{
    sim_at(run->sim, run_between(run, SIM_S, 2 * SIM_S), on_drain_due, run, 0);
}

// A node gives up its queues while one worker's connections stall, so idle consumers miss the notice.
static void add_lost_notices(struct run *run)
{
    world_set_nodes_count(run->world, 3);
    world_configure(run->world, "warren.workers = 2");
    workload_forbid_faults(run);
    run->operator_actions = 0;
    run->load_ns = 7 * SIM_S;
    run->on_load = drain_soon;
    for (int i = 0; i < 3; i++) {
        add_shovel(run);
    }
}

// ---- federation ----

// Returns whether the link can lose messages.
static bool federate(struct run *run, const char *apply_to, const char *pattern)
{
    json_t *upstream = json_pack(
        "{s:o, s:s}", "uri", run_chance(run, 2) ? local_uri(FAR_VHOST) : socket_uris(run, FAR_VHOST, false),
        "queue-type", "classic");
    if (run_chance(run, 2)) {
        json_object_set_new(upstream, "queue-type", json_string("quorum"));
    }
    const bool is_fragile = choose_terms(run, upstream, "prefetch-count");
    topology_parameter(&run->topology, "federation-upstream", apply_to, upstream);
    topology_policy(&run->topology, pattern, apply_to, json_pack("{s:s}", "federation-upstream", apply_to));
    run->topology.links_count++;
    return is_fragile;
}

static void add_federated_exchange(struct run *run)
{
    char key[NAME_BYTES];
    choose_key(run, key);
    struct route *route = topology_route(&run->topology, FAR_VHOST, TOPIC_EXCHANGE, key);
    add_subscriber(run, route, key, federate(run, "exchanges", "^amq\\.topic$"));
    add_client(run, choose_publisher(run, route, NULL));
}

static void on_restart_due(struct sim *s, void *arg, uint64_t pauses)
{
    (void)s;
    struct run *run = arg;
    static const uint8_t EXCHANGE_DELETE[] = {0, 40, 0, 20, 0, 0};
    if (pauses) {
        world_pause_before_sending(run->world, WORLD_AMQP, span_of(EXCHANGE_DELETE, sizeof(EXCHANGE_DELETE)),
                                   run_between(run, 3 * SIM_S, 6 * SIM_S));
    }
    operator_restart_links(run);
}

static void restart_twice(struct run *run)
{
    sim_at(run->sim, 100 * SIM_MS, on_restart_due, run, run_chance(run, 4));
    sim_at(run->sim, SIM_S, on_restart_due, run, true);
}

// A link's node is paused just before it deletes an exchange upstream, until another node has taken the link.
// Its connection outlives the pause, so the late request arrives.
static void add_late_former_owner(struct run *run)
{
    world_set_nodes_count(run->world, 3);
    workload_forbid_faults(run);
    run->operator_actions = 0;
    run->load_ns = 12 * SIM_S;
    run->on_load = restart_twice;
    json_t *uris = json_array();
    for (uint32_t node = 1; node <= 3; node++) {
        json_array_append_new(uris,
                              json_sprintf("amqp://" USER_APP ":" PASSWORD "@%s/" FAR_VHOST "?heartbeat=30",
                                           world_node_host(run->world, node)));
    }
    topology_parameter(
        &run->topology, "federation-upstream", "far",
        json_pack("{s:o, s:s, s:i}", "uri", uris, "queue-type", "quorum", "reconnect-delay", 1));
    topology_policy(&run->topology, "^amq\\.topic$", "exchanges",
                    json_pack("{s:s}", "federation-upstream", "far"));
    run->topology.links_count++;
    char key[NAME_BYTES];
    choose_key(run, key);
    struct route *route = topology_route(&run->topology, FAR_VHOST, TOPIC_EXCHANGE, key);
    add_subscriber(run, route, key, false);
    struct client_style style = choose_publisher(run, route, NULL);
    style.bursts = 16;
    client_create(run, &style);
}

// The two queues are one sink, because each message is consumed on one side only.
static void add_federated_queue(struct run *run)
{
    struct topology *t = &run->topology;
    struct sink *sink = topology_sink(t, NEAR_VHOST, choose_queue_kind(run));
    const enum sink_kind kind = choose_queue_kind(run);
    topology_queue(t, FAR_VHOST, sink->name, kind);
    struct route *route = choose_direct_route(run, FAR_VHOST, sink->name, kind);
    route_add_sink(route, sink);
    sink->is_forwarded = sink->is_unordered = true;
    sink->is_fragile = federate(run, "queues", sink->name);
    struct client_style style = choose_consumer(run, sink, NULL);
    style.uses_get = false;  // It would pull nothing.
    client_create(run, &style);
    if (run_chance(run, 3)) {
        style = choose_consumer(run, sink, NULL);
        style.vhost = FAR_VHOST;
        sink->has_two_sides = true;
        client_create(run, &style);
    }
    add_client(run, choose_publisher(run, route, NULL));
}

// ---- dead letters ----

static void add_expiring_queue(struct run *run)
{
    struct topology *t = &run->topology;
    char source[NAME_BYTES], key[NAME_BYTES];
    snprintf(source, sizeof(source), "expiring%u", t->routes_count);
    choose_key(run, key);
    const enum sink_kind kind = choose_queue_kind(run);
    const bool is_at_least_once = kind == SINK_QUORUM && run_chance(run, 2);
    json_t *arguments = topology_queue(t, NEAR_VHOST, source, kind);
    json_object_set_new(arguments, "x-message-ttl", json_integer(run_chance(run, 3) ? 0 : 100));
    set_text(arguments, "x-dead-letter-", "exchange", TOPIC_EXCHANGE);
    set_text(arguments, "x-dead-letter-", "routing-key", key);
    if (is_at_least_once) {
        set_text(arguments, "x-dead-letter-", "strategy", "at-least-once");
        set_text(arguments, "x-", "overflow", "reject-publish");
    }
    struct route *route = choose_direct_route(run, NEAR_VHOST, source, kind);
    struct sink *sink = add_subscriber(run, route, key, !is_at_least_once);
    sink->is_unordered =
        is_at_least_once && sink->kind == SINK_TEMPORARY;  // Letters without a route are retried.
    add_client(run, choose_publisher(run, route, NULL));
}

void workload_links(struct run *run)
{
    if (run_chance(run, 4)) {
        world_step_a_wall_clock(run->world);
    }
    static void (*const FLOWS[])(struct run *) = {add_shovel, add_shovel, add_federated_exchange,
                                                  add_federated_queue, add_expiring_queue};
    enum { FLOWS_COUNT = sizeof(FLOWS) / sizeof(FLOWS[0]) };
    if (run_chance(run, 10)) {
        add_late_former_owner(run);
        return;
    }
    if (run_chance(run, 4)) {
        add_lost_notices(run);
        return;
    }
    const uint32_t first = run_pick(run, FLOWS_COUNT), second = run_pick(run, FLOWS_COUNT);
    FLOWS[first](run);
    if (second != first && run_chance(run, 2)) {
        FLOWS[second](run);
    }
    if (run->aimed_faults_left > 0 && run_chance(run, 2)) {
        run->operator_actions |= OPERATOR_RESTART_LINK;
    }
    workload_may_hold_level(run);
}
