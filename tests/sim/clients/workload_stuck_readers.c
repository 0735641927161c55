// SPDX-License-Identifier: Apache-2.0
// Readers of any protocols take large messages and stop reading, until the share of memory for output is used
// up. Other messages must go on at once. In some seeds the disk has no space to spill output to, and then one
// of their own size may wait until the stuck readers are closed.
#include "tests/sim/clients/workload.h"

// The share is 14 % of the least watermark, or 4.5 MiB. Three stuck readers exceed it, and the fourth takes
// the reserve for that size.
enum { STUCK_COUNT = 4, HUGE_BYTES = 1800000, LARGE_BYTES = 200000 };
enum { HUGE_ROUTE, LARGE_ROUTE };

#define LOAD_NS (40 * SIM_S)
#define LARGE_DEADLINE_NS (35 * SIM_S)  // The broker closes a stuck reader after 30 s.
#define SMALL_DEADLINE_NS (3 * SIM_S)

static void on_publish_due(struct sim *s, void *arg, uint64_t route)
{
    struct client *c = arg;
    const bool may_wait = c->run->topology.sinks[STUCK_COUNT].deadline_ns == LARGE_DEADLINE_NS;
    const bool is_huge = route == HUGE_ROUTE || may_wait || !run_chance(c->run, 4);
    if (!client_publish(c, (uint32_t)route, is_huge ? HUGE_BYTES : LARGE_BYTES)) {
        sim_at(s, 100 * SIM_MS, on_publish_due, c, route);
    } else if (route == HUGE_ROUTE) {
        sim_at(s, 2 * SIM_S, on_publish_due, c, LARGE_ROUTE);
    }
    client_end_event(c);
}

// The stuck readers are the first clients, and the publisher of large messages is the last.
static void on_load(struct run *run)
{
    for (uint32_t i = 0; i < STUCK_COUNT; i++) {
        client_stall(run->clients[i], LOAD_NS);
    }
    sim_at(run->sim, 0, on_publish_due, run->clients[run->clients_count - 1], HUGE_ROUTE);
}

static const struct client_protocol *choose_protocol(const struct run *run)
{
    static const struct client_protocol *const PROTOCOLS[] = {&client_amqp09, &client_amqp10, &client_mqtt,
                                                              &client_stomp};
    return PROTOCOLS[run_pick(run, sizeof(PROTOCOLS) / sizeof(PROTOCOLS[0]))];
}

static struct route *add_route(struct run *run)
{
    char key[TOPOLOGY_NAME_BYTES];
    choose_key(run, key);
    return topology_route(&run->topology, NEAR_VHOST, TOPIC_EXCHANGE, key);
}

static void add_reader(struct run *run, struct route *route, const struct client_protocol *protocol,
                       uint64_t deadline_ns)
{
    const enum sink_kind kind = protocol == &client_mqtt ? SINK_SESSION : choose_queue_kind(run);
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, kind);
    sink->deadline_ns = deadline_ns;
    topology_subscribe(&run->topology, sink, route->key);
    route_add_sink(route, sink);
    struct client_style style = choose_consumer(run, sink, protocol);
    style.habits = style.outcomes = 0;
    style.think_ns = SIM_MS;
    style.uses_get = style.takes_one = style.is_auto_ack = false;
    style.mqtt.subscribe_qos = style.mqtt.subscribe_qos == 0 ? 1 : style.mqtt.subscribe_qos;
    client_create(run, &style);
}

static struct client_style choose_confirmed_publisher(struct run *run, const struct route *route)
{
    struct client_style style = choose_publisher(run, route, NULL);
    style.publishing = PUBLISH_CONFIRMED;
    style.mqtt.publish_qos = 1;
    style.habits = style.transient_one_in = 0;
    return style;
}

void workload_stuck_readers(struct run *run)
{
    world_set_nodes_count(run->world, 1);
    // On a slow network, sending the huge message would take longer than a client waits for an answer.
    world_set_steady(run->world, 8192u << run_pick(run, 5));
    world_configure(run->world, "warren.workers = 1");
    world_configure(run->world, "vm_memory_high_watermark.absolute = 32MiB");
    world_set_steady(run->world, 64 << 10);  // Or else the huge message alone could take seconds.
    workload_forbid_faults(run);
    run->operator_actions = run->large_bodies_left = 0;
    run->load_ns = LOAD_NS;
    run->on_load = on_load;

    struct route *huge = add_route(run), *large = add_route(run), *small = add_route(run);
    const struct client_protocol *common = run_chance(run, 4) ? NULL : choose_protocol(run);
    for (uint32_t i = 0; i < STUCK_COUNT; i++) {
        add_reader(run, huge, common ? common : choose_protocol(run), 0);
    }
    const bool lacks_space = !run_chance(run, 3);
    if (lacks_space) {
        world_configure(run->world, "disk_free_limit.absolute = 1100000000");
    }
    add_reader(run, large, choose_protocol(run), lacks_space ? LARGE_DEADLINE_NS : SMALL_DEADLINE_NS);
    add_reader(run, small, choose_protocol(run), SMALL_DEADLINE_NS);
    add_client(run, choose_confirmed_publisher(run, small));
    struct client_style style = choose_confirmed_publisher(run, huge);
    style.routes[style.routes_count++] = large;
    style.bursts = 0;
    client_create(run, &style);
}
