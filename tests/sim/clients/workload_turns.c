// SPDX-License-Identifier: Apache-2.0
// Consumers on nodes with little memory drain backlogs of small and large messages, after a pause in
// which they read nothing. In half of the seeds nothing fails, the links become narrow when they go on, and
// each consumer must get its turn. In the others, faults meet the credit and the offers that are under way.
#include "tests/sim/clients/workload.h"

enum { QUEUES = 4, BACKLOG_BYTES = 1200000, LINK_BITS_PER_S = 6000000 };
static const uint32_t SIZES[QUEUES] = {200000, 30000, 30000, 100000};

#define FILL_NS (2 * SIM_S)
#define LOAD_NS (10 * SIM_S)
#define GAP_NS (3 * SIM_S)  // The largest message needs a second with its part of a link.

// The publishers are the first clients, in the order of SIZES.
static void on_publish_due(struct sim *s, void *arg, uint64_t left_bytes)
{
    struct client *c = arg;
    const uint32_t size = SIZES[c->index];
    if (world_is_calm(c->run->world) || left_bytes < size) {
        return;
    }
    left_bytes -= client_publish(c, 0, size) ? size : 0;
    sim_at(s, FILL_NS / 2 * size / BACKLOG_BYTES, on_publish_due, c, left_bytes);
    client_end_event(c);
}

static void narrow_links(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    const struct world_link link = {
        .bits_per_s = LINK_BITS_PER_S, .delay_ns = 5 * SIM_MS, .queue_ns = 50 * SIM_MS};
    struct run *run = arg;
    world_set_link(run->world, 0, 0, link);
    for (uint32_t i = 0; i < QUEUES; i++) {
        run->ledger.sinks[i].delivered_ns = run_now(run);  // The consumer's own pause is no gap.
    }
}

static void on_load(struct run *run)
{
    for (uint32_t i = 0; i < QUEUES; i++) {
        sim_at(run->sim, 0, on_publish_due, run->clients[i], BACKLOG_BYTES);
        client_stall(run->clients[QUEUES + i], FILL_NS);
    }
    if (run->topology.sinks[0].gap_ns > 0) {
        sim_at(run->sim, FILL_NS, narrow_links, run, 0);
    }
}

static void add_publisher(struct run *run)
{
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, choose_queue_kind(run));
    struct route *route = choose_direct_route(run, NEAR_VHOST, sink->name, sink->kind);
    route_add_sink(route, sink);
    struct client_style style = choose_publisher(run, route, NULL);
    style.publishing = PUBLISH_CONFIRMED;
    style.habits = style.bursts = 0;
    client_create(run, &style);
}

void workload_turns(struct run *run)
{
    const bool is_narrow = run_chance(run, 2);
    world_set_nodes_count(run->world, 3);
    world_set_steady(run->world, 64 << 10);
    world_configure(run->world, "vm_memory_high_watermark.absolute = 32MiB");
    world_configure(run->world, "warren.memtable_bytes = 4MiB");
    run->large_bodies_left = 0;
    run->load_ns = LOAD_NS;
    run->on_load = on_load;
    for (uint32_t i = 0; i < QUEUES; i++) {
        add_publisher(run);
    }
    for (uint32_t i = 0; i < QUEUES; i++) {
        struct sink *sink = &run->topology.sinks[i];
        struct client_style style = choose_consumer(run, sink, NULL);
        style.think_ns = SIM_MS;
        if (is_narrow) {
            // The backlogs outlast the gap only if they share one link.
            json_object_set_new(sink->arguments, "x-queue-leader-locator", json_string("client-local"));
            sink->gap_ns = GAP_NS;
            style.node = 3;
            style.habits = style.outcomes = 0;
            style.takes_one = false;
        }
        client_create(run, &style);
    }
    if (is_narrow) {
        workload_forbid_faults(run);
        run->operator_actions = 0;
    } else {
        workload_may_hold_level(run);
    }
}
