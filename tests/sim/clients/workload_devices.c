// SPDX-License-Identifier: Apache-2.0
// MQTT devices that report their state, often retained and with a will, and reconnect all the time. Their
// subscribers are sessions, visitors, and queues that are read with other protocols.
#include "proto/mqtt/packet.h"
#include "tests/sim/clients/workload.h"
#include "tests/sim/node/clocks.h"

enum {
    ABRUPT_HABITS = HABIT_DROP | HABIT_RESET | HABIT_TAKE_OVER,
    WILL_DELAY_S = 1,
};

static void add_device(struct run *run, struct route *route)
{
    struct client_style style = choose_publisher(run, route, &client_mqtt);
    style.habits |= run_pick_bit(run, ABRUPT_HABITS);
    style.bursts *= 2;
    style.burst_max = 3;
    style.mqtt.retains = run_chance(run, 2);
    style.mqtt.has_will = !run_chance(run, 3);
    if (style.mqtt.version == MQTT_5 && style.mqtt.is_persistent && run_chance(run, 4)) {
        style.mqtt.will_delay_s = WILL_DELAY_S;
    }
    client_create(run, &style);
}

// It subscribes again and again, and so gets the retained messages while newer ones are published.
static void add_dashboard(struct run *run)
{
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, SINK_TEMPORARY);
    topology_subscribe(&run->topology, sink, "plant.#");
    struct client_style style = choose_consumer(run, sink, &client_mqtt);
    style.habits = HABIT_UNSUBSCRIBE | HABIT_CLOSE;
    client_create(run, &style);
}

void workload_devices(struct run *run)
{
    if (run_chance(run, 4)) {
        world_step_a_wall_clock(run->world);
    }
    struct topology *t = &run->topology;
    for (uint64_t left = run_between(run, 1, 3); left > 0; left--) {
        struct sink *sink = topology_sink(t, NEAR_VHOST, choose_sink_kind(run));
        topology_subscribe(t, sink, run_chance(run, 2) ? "plant.#" : "plant.*.state");
        sink->is_shared = sink->kind == SINK_SESSION && run_chance(run, 4);
        add_client(run, choose_consumer(run, sink, NULL));
        if (sink->is_shared) {
            add_client(run, choose_consumer(run, sink, NULL));
        }
        if (sink->kind == SINK_SESSION && run_chance(run, 3)) {
            choose_intruder(run, NULL, sink);
        }
    }
    if (run_chance(run, 2)) {
        add_dashboard(run);
    }
    for (uint64_t left = run_between(run, 1, 2); left > 0; left--) {
        char key[TOPOLOGY_NAME_BYTES];
        choose_key(run, key);
        struct route *route = topology_route(t, NEAR_VHOST, TOPIC_EXCHANGE, key);
        for (uint32_t i = 0; i < t->sinks_count; i++) {
            route_add_sink(route, &t->sinks[i]);
        }
        add_device(run, route);
    }
    workload_may_hold_level(run);
}
