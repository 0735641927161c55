// SPDX-License-Identifier: Apache-2.0
// Publishers on one node keep its narrow links full, with messages of different sizes. Another begins later,
// with one small message at a time. Each of them must get confirms all the while.
// In half of the seeds one of its links is broken, since only across a relay do workers share a bulk lane.
#include "node/base/minmax.h"
#include "tests/sim/clients/workload.h"

enum { PUBLISHERS = 5, QUIET = PUBLISHERS - 1, WINDOW_BYTES = 120000, LINK_BITS_PER_S = 4000000 };
static const uint32_t SIZES[PUBLISHERS] = {6000, 12000, 12000, 60000, 100};

#define STEP_NS (20 * SIM_MS)
#define QUIET_AFTER_NS (2 * SIM_S)
#define LOAD_NS (7 * SIM_S)
#define RELAY_NS (3 * SIM_S)  // Until the third node has bridged a broken link.
#define GAP_NS (3 * SIM_S)

// A stream commits without its slowest follower, so the chunks for that one pile up. Another stream's large
// publishes to the same node wait behind them, which is a known fault (docs/internals/sharing.md). Beside a
// broken link that can take seconds, whether that node is the relay or lies behind it.
static bool waits_behind_chunks(const struct client *c)
{
    struct world *w = c->run->world;
    const struct route *route = c->style.routes[0];
    return c->index != QUIET && route->is_stream &&
           world_last_fault_ns(w, WORLD_BROKEN_LINK, c->style.node) != 0 &&
           world_publish_waits_behind_chunks(w, c->style.node, route->vhost, route->key);
}

static void check_progress(struct client *c)
{
    const struct ledger *l = &c->run->ledger;
    if (c->pending_count == 0 || !c->pending[0].is_sent) {
        return;
    }
    if (waits_behind_chunks(c)) {
        c->behind_chunks_ns = run_now(c->run);
    }
    uint64_t moved_ns = max_u64(c->pending[0].sent_ns, c->behind_chunks_ns);
    for (uint32_t i = 0; i < l->messages_count && run_now(c->run) > moved_ns + GAP_NS; i++) {
        if (l->messages[i]->publisher == c->index) {
            moved_ns = max_u64(moved_ns, l->messages[i]->confirmed_ns);
        }
    }
    if (run_now(c->run) > moved_ns + GAP_NS) {
        client_violation(c, "has had no confirm for %u ms beside other publishers",
                         (unsigned)(GAP_NS / SIM_MS));
    }
}

// The publishers are the first clients, in the order of SIZES. None may use up the ledger.
static void on_step(struct sim *s, void *arg, uint64_t messages_left)
{
    struct client *c = arg;
    if (world_is_calm(c->run->world)) {
        world_set_link(c->run->world, 0, 0, (struct world_link){0});
        return;
    }
    check_progress(c);
    const uint32_t window = c->index == QUIET ? 1 : WINDOW_BYTES / SIZES[c->index];
    while (messages_left > 0 && c->pending_count < window && client_publish(c, 0, SIZES[c->index])) {
        messages_left--;
    }
    sim_at(s, STEP_NS, on_step, c, messages_left);
    client_end_event(c);
}

static void begin_floods(struct run *run, uint64_t bits_per_s)
{
    const struct world_link link = {
        .bits_per_s = bits_per_s, .delay_ns = 5 * SIM_MS, .queue_ns = 50 * SIM_MS};
    world_set_link(run->world, 0, 0, link);
    for (uint32_t i = 0; i < PUBLISHERS; i++) {
        const uint64_t messages = min_u64(MESSAGES_MAX / 2 / PUBLISHERS, 10 * WINDOW_BYTES / SIZES[i]);
        sim_at(run->sim, i == QUIET ? QUIET_AFTER_NS : 0, on_step, run->clients[i], messages);
    }
}

static void on_load(struct run *run)
{
    begin_floods(run, LINK_BITS_PER_S);
}

// The link that remains carries the traffic of two.
static void on_relayed(struct sim *s, void *run, uint64_t unused)
{
    (void)s;
    (void)unused;
    begin_floods(run, UINT64_C(2) * LINK_BITS_PER_S);
}

static void break_link(struct run *run)
{
    world_break_link_for_good(run->world, 2, run_chance(run, 2) ? 1 : 3);
    sim_at(run->sim, RELAY_NS, on_relayed, run, 0);
}

void workload_floods(struct run *run)
{
    world_set_nodes_count(run->world, 3);
    world_set_steady(run->world, 64 << 10);
    workload_forbid_faults(run);
    world_forbid(run->world, WORLD_TRANSFER);
    run->operator_actions = run->large_bodies_left = 0;
    run->has_slow_commits = true;
    run->load_ns = LOAD_NS;
    run->on_load = on_load;
    if (run_chance(run, 2)) {
        world_configure(run->world, "warren.workers = %u", (unsigned)run_between(run, 2, 3));
        run->load_ns += RELAY_NS;
        run->on_load = break_link;
    }
    // Streams and queues travel on different lanes, so in some seeds most of the floods meet on either.
    const uint32_t stream_share = run_pick(run, PUBLISHERS + 1);
    for (uint32_t i = 0; i < PUBLISHERS; i++) {
        const bool is_stream = run_pick(run, PUBLISHERS) < stream_share;
        const enum sink_kind kind = is_stream ? SINK_STREAM : choose_queue_kind(run);
        struct sink *sink = topology_sink(&run->topology, NEAR_VHOST, kind);
        struct route *route = choose_direct_route(run, NEAR_VHOST, sink->name, sink->kind);
        route_add_sink(route, sink);
        struct client_style style = choose_publisher(run, route, NULL);
        style.publishing = PUBLISH_CONFIRMED;
        style.habits = style.bursts = 0;
        style.node = 2;
        client_create(run, &style);
    }
    for (uint32_t i = 0; i < PUBLISHERS; i++) {
        struct client_style style = choose_consumer(run, &run->topology.sinks[i], NULL);
        style.think_ns = SIM_MS;
        style.habits = style.outcomes = 0;
        style.node = 1;
        client_create(run, &style);
    }
}
