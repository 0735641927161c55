// SPDX-License-Identifier: Apache-2.0
// The node of a leader has a slow disk, freezes again and again, or has a stopped worker. After a few
// seconds, the other nodes must answer every publish to a replicated queue far sooner than that node could.
#include "tests/sim/clients/workload.h"

#define SICK_NS (11 * SIM_S)
#define ADAPT_NS (7 * SIM_S)
#define PROMPT_NS (100 * SIM_MS)

static void on_adapted(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    run->outage_answer_ns = PROMPT_NS;
    world_count(run->world, "prompt_majorities", 1);
}

static void on_sick(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    struct run *run = arg;
    struct world *w = run->world;
    const uint32_t leader = run_chance(run, 3)
                                ? world_metadata_leader(w)
                                : world_queue_leader(w, NEAR_VHOST, run->topology.sinks[0].name);
    const uint32_t node = leader != 0 ? leader : 1, fault = run_pick_bit(run, WORLD_SLOWNESS);
    const uint64_t delay_ns = run_between(run, 400 * SIM_MS, 800 * SIM_MS);
    if (fault == WORLD_SLOW_DISK) {
        world_slow_disk(w, node, delay_ns, SICK_NS);
    } else if (fault == WORLD_STUTTER) {
        world_stutter(w, node, delay_ns, run_between(run, 10 * SIM_MS, 100 * SIM_MS), SICK_NS);
    } else {
        world_stop_worker(w, node, 1, SICK_NS);
    }
    sim_at(s, ADAPT_NS, on_adapted, run, 0);
}

static void on_load(struct run *run)
{
    sim_at(run->sim, run_between(run, 0, SIM_S), on_sick, run, 0);
}

void workload_slow(struct run *run)
{
    world_set_nodes_count(run->world, 3);
    world_set_steady(run->world, 64 << 10);
    world_configure(run->world, "warren.workers = 2");
    workload_forbid_faults(run);
    world_forbid(run->world, WORLD_TRANSFER);
    run->operator_actions = 0;
    run->load_ns = SICK_NS;
    run->on_load = on_load;
    for (uint32_t i = 0; i < 2; i++) {
        const enum sink_kind kind = run_chance(run, 3) ? SINK_STREAM : SINK_QUORUM;
        struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, kind);
        struct route *route = choose_direct_route(run, NEAR_VHOST, sink->name, kind);
        route_add_sink(route, sink);
        add_client(run, choose_consumer(run, sink, NULL));
        struct client_style style = choose_publisher(run, route, NULL);
        style.bursts = 20;
        style.habits = 0;
        client_create(run, &style);
    }
}
