// SPDX-License-Identifier: Apache-2.0
// One node of three is down for a long time. The others must answer every publish meanwhile: with a confirm
// where a majority is left, and with a refusal where the only replica is gone. Neither may hold up the other.
#include "tests/sim/clients/workload.h"

#define OUTAGE_NS (20 * SIM_S)

static void on_outage_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    const uint32_t leader = world_queue_leader(run->world, NEAR_VHOST, run->topology.sinks[0].name);
    const uint32_t fault = run_pick_bit(run, WORLD_KILL | WORLD_POWER_CUT | WORLD_RESTART);
    // A process that has ended is known to be down at once, and a silent machine after 10 s.
    run->outage_answer_ns = fault == WORLD_POWER_CUT ? 15 * SIM_S : 5 * SIM_S;
    if (run->topology.sinks[0].kind == SINK_CLASSIC && fault != WORLD_RESTART) {
        run->awaited_sink = &run->topology.sinks[0];
    }
    world_inject(run->world, (enum world_fault)fault, leader != 0 ? leader : 1, 0, OUTAGE_NS);
}

static void on_load(struct run *run)
{
    sim_at(run->sim, run_between(run, 500 * SIM_MS, 2 * SIM_S), on_outage_due, run, 0);
}

static const struct route *add_queue(struct run *run, enum sink_kind kind, bool has_one_replica)
{
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, kind);
    struct route *route = choose_direct_route(run, NEAR_VHOST, sink->name, kind);
    route_add_sink(route, sink);
    if (has_one_replica && kind == SINK_STREAM) {
        json_object_set_new(sink->arguments, "x-initial-cluster-size", json_integer(1));
    }
    add_client(run, choose_consumer(run, sink, NULL));
    return route;
}

void workload_outage(struct run *run)
{
    world_set_nodes_count(run->world, 3);
    workload_forbid_faults(run);
    world_forbid(run->world, WORLD_TRANSFER | WORLD_REPLICAS);
    run->operator_actions = 0;
    run->load_ns = OUTAGE_NS;
    run->on_load = on_load;

    // Only the stream protocol refuses messages for a stream that is down. The others wait for it.
    const bool has_streams = run_chance(run, 2);
    const struct route *lone = add_queue(run, has_streams ? SINK_STREAM : SINK_CLASSIC, true);
    const struct route *replicated =
        add_queue(run, has_streams || run_chance(run, 2) ? SINK_STREAM : SINK_QUORUM, false);
    for (uint32_t i = 0; i < 2; i++) {
        struct client_style style = choose_publisher(run, lone, has_streams ? &client_stream : NULL);
        style.routes[style.routes_count++] = replicated;
        style.bursts = 20;
        style.habits = i == 0 ? 0 : style.habits;
        client_create(run, &style);
    }
}
