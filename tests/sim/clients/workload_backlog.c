// SPDX-License-Identifier: Apache-2.0
// Publishers outrun their consumers by a few megabytes, on hosts that misbehave more often than in other
// workloads. The WAL rolls over, queues take snapshots and send them to replicas, and messages are read back
// from segments.
//
// In some seeds the only fault is that a leader's node cannot create files for a long time. Publishers on
// the other nodes must get their answers meanwhile, and a stream that needs a file must get another leader.
#include "node/base/minmax.h"
#include "tests/sim/clients/workload.h"

#define NO_FILES_NS (18 * SIM_S)
#define HAND_OVER_NS (12 * SIM_S)
enum { SEGMENT_BYTES = 100000 };

static void add_queue(struct run *run, enum sink_kind kind, uint32_t bursts)
{
    struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, kind);
    struct route *route = choose_direct_route(run, NEAR_VHOST, sink->name, kind);
    route_add_sink(route, sink);
    if (kind == SINK_STREAM) {
        json_object_set_new(sink->arguments, "x-stream-max-segment-size-bytes", json_integer(SEGMENT_BYTES));
    }
    struct client_style consumer = choose_consumer(run, sink, NULL);
    consumer.is_auto_ack = sink->is_fragile = false;
    consumer.think_ns = run_chance(run, 3) ? 50 * SIM_MS : 500 * SIM_MS;
    client_create(run, &consumer);
    for (uint32_t i = 0; i < 2; i++) {
        struct client_style publisher = choose_publisher(run, route, NULL);
        publisher.bursts = bursts;
        publisher.burst_max = 24;
        publisher.habits = i == 0 ? 0 : publisher.habits;
        client_create(run, &publisher);
    }
}

// A chunk may take a segment beyond its size, so only what is sent after that certainly needs a new file.
static bool has_needed_a_segment(const struct run *run, uint64_t before_ns)
{
    uint64_t bytes = 0, filled_ns = 0;
    for (uint32_t i = 0; i < run->ledger.messages_count; i++) {
        const struct message *m = run->ledger.messages[i];
        if (m->state != MESSAGE_CONFIRMED || m->confirmed_ns > before_ns) {
            continue;
        }
        if (bytes <= SEGMENT_BYTES) {
            bytes += m->size;
            filled_ns = max_u64(filled_ns, m->confirmed_ns);
        } else if (m->sent_ns > filled_ns) {
            return true;
        }
    }
    return false;
}

static void check_hand_over(struct sim *s, void *arg, uint64_t node)
{
    struct run *run = arg;
    const struct sink *sink = &run->topology.sinks[0];
    if (sink->kind == SINK_STREAM && has_needed_a_segment(run, s->now - HAND_OVER_NS) &&
        world_queue_leader(run->world, NEAR_VHOST, sink->name) == node) {
        sim_violation(s, "node %u still leads %s, although it cannot create its files", (unsigned)node,
                      sink->name);
    }
}

static void refuse_files_to_the_leader(struct run *run)
{
    const uint32_t leader = world_queue_leader(run->world, NEAR_VHOST, run->topology.sinks[0].name);
    run->outage_answer_ns = HAND_OVER_NS;
    if (leader != 0 && world_refuse_new_files(run->world, leader, NO_FILES_NS)) {
        sim_at(run->sim, NO_FILES_NS - RUN_TICK_NS, check_hand_over, run, leader);
    }
}

static void add_hand_over(struct run *run)
{
    workload_forbid_faults(run);
    world_forbid(run->world, WORLD_TRANSFER);
    run->operator_actions = 0;
    run->load_ns = NO_FILES_NS;
    run->on_load = refuse_files_to_the_leader;
    add_queue(run, run_chance(run, 3) ? SINK_QUORUM : SINK_STREAM, 12);
}

// Clients must notice nothing of it, also when the kept messages give way to an alarm.
static void keep_messages(struct run *run)
{
    const char *definition = run_chance(run, 2) ? "{\"keep-for\": \"1h\"}" : "{\"keep-max-bytes\": 500000}";
    world_command(run->world, world_any_node(run->world),
                  world_request("set_operator_policy", "keep", "", definition, NULL), NULL, NULL);
}

void workload_backlog(struct run *run)
{
    run->body_bytes_max = (uint32_t)run_between(run, 8000, 24000);
    world_set_large_buffers(run->world);
    world_configure(run->world, "warren.wal_file_bytes = 1MiB");
    world_configure(run->world, "warren.memtable_bytes = 4MiB");
    if (world_nodes_count(run->world) == 3 && run_chance(run, 8)) {
        add_hand_over(run);
        return;
    }
    const uint32_t favoured =
        run_pick_bit(run, WORLD_FILE_ERRORS | WORLD_MISSING_FOLDER | WORLD_DISK_FULL | WORLD_REPLICAS);
    world_favour(run->world, favoured);
    const uint32_t queues = run_chance(run, 3) ? 2 : 1;
    for (uint32_t i = 0; i < queues; i++) {
        add_queue(run, run_chance(run, 4) ? SINK_STREAM : choose_queue_kind(run), 16 / queues);
    }
    if (favoured != WORLD_REPLICAS) {
        workload_may_lose_data(run, 1);
    }
    workload_may_hold_level(run);
    if (hash_u64(run->sim->seed) % 3 == 0) {
        run->on_load = keep_messages;
    }
}
