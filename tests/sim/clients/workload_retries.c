// SPDX-License-Identifier: Apache-2.0
// A retry loop at default settings. Workers discard messages into a queue without consumers, from which they
// expire back. Each message is owed until a worker accepts it, and only a failure may double it.
//
// In some seeds the faults are aimed at dead letters in flight. In the others, the node that leads one of the
// two queues stays away for longer than an at-most-once dead letter would wait.
#include "tests/sim/clients/workload.h"

#define RETRY_QUEUE "retry"

static void on_absence_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct run *run = arg;
    const char *queue = run_chance(run, 3) ? run->topology.sinks[0].name : RETRY_QUEUE;
    const uint32_t leader = world_queue_leader(run->world, NEAR_VHOST, queue);
    const uint32_t fault = run_pick_bit(run, WORLD_KILL | WORLD_POWER_CUT | WORLD_RESTART | WORLD_CUT_OFF);
    if (world_inject(run->world, (enum world_fault)fault, leader != 0 ? leader : 1, 0, run->load_ns)) {
        world_count(run->world, "long_absences", 1);
    }
}

static void on_load(struct run *run)
{
    sim_at(run->sim, run_between(run, SIM_S, 5 * SIM_S), on_absence_due, run, 0);
}

static void plan_absence(struct run *run)
{
    world_set_nodes_count(run->world, 3);
    workload_forbid_faults(run);
    world_forbid(run->world, WORLD_TRANSFER | WORLD_REPLICAS);
    run->operator_actions = 0;
    run->load_ns = run_between(run, 70 * SIM_S, 90 * SIM_S);
    run->on_load = on_load;
}

static void lead_to(json_t *arguments, const char *queue)
{
    json_object_set_new(arguments, "x-dead-letter-exchange", json_string(""));
    json_object_set_new(arguments, "x-dead-letter-routing-key", json_string(queue));
}

void workload_retries(struct run *run)
{
    const bool has_absence = run_chance(run, 3);
    if (has_absence) {
        plan_absence(run);
    } else if (run->aimed_faults_left > 0) {
        run->aimed_faults_left += 3;
    }
    struct sink *work = topology_sink(&run->topology, NEAR_VHOST, choose_queue_kind(run));
    const enum sink_kind retry_kind =
        has_absence && run_chance(run, 2) ? SINK_CLASSIC : choose_queue_kind(run);
    json_t *retry = topology_queue(&run->topology, NEAR_VHOST, RETRY_QUEUE, retry_kind);
    lead_to(work->arguments, RETRY_QUEUE);
    lead_to(retry, work->name);
    json_object_set_new(retry, "x-message-ttl",
                        json_integer(run_chance(run, 2) ? 0 : (json_int_t)run_between(run, 1, 1000)));
    work->is_loop = work->is_forwarded = work->is_unordered = true;
    work->letters = LETTERS_BY_DEFAULT;
    work->passes_solo_queue = retry_kind == SINK_CLASSIC;

    struct route *route = choose_direct_route(run, NEAR_VHOST, work->name, work->kind);
    route_add_sink(route, work);
    for (uint64_t left = run_between(run, 1, 2); left > 0; left--) {
        struct client_style style = choose_consumer(run, work, NULL);
        style.is_auto_ack = work->is_fragile = false;
        style.uses_get &= !has_absence;  // Polling for so long would take most of the run's time.
        style.outcomes |= 1u << OUTCOME_DISCARD;
        client_create(run, &style);
    }
    struct client_style style = choose_publisher(run, route, NULL);
    style.burst_max = 12;
    client_create(run, &style);
}
