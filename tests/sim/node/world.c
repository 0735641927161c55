// SPDX-License-Identifier: Apache-2.0
// One run of whole nodes, through the phases that world.h describes.
#include "tests/sim/node/metadata_limit.h"
#include "tests/sim/node/parts.h"
#include "tests/sim/sim_branches.h"
#include <stdlib.h>

#define STEP_NS (50 * SIM_MS)
enum {
    FORMING_S = 30,
    DECLARING_S = 120,
    RETURNING_S = 90,  // For memory. A client that has vanished is noticed only by its heartbeats.
    EVENTS_MAX = 8000000,
};

struct sim *world_sim(struct world *w)
{
    return &w->sim;
}

uint32_t world_nodes_count(const struct world *w)
{
    return w->nodes_count;
}

void world_set_nodes_count(struct world *w, uint32_t count)
{
    assert(w->phase == PHASE_SET_UP);
    assert(count >= 1 && count <= WORLD_NODES_MAX);
    w->nodes_count = count;
}

const char *world_node_name(const struct world *w, uint32_t node)
{
    return w->machines[node - 1].name;
}

const char *world_node_host(const struct world *w, uint32_t node)
{
    return w->machines[node - 1].host;
}

uint32_t world_any_node(struct world *w)
{
    return (uint32_t)sim_range(&w->sim, 1, w->nodes_count);
}

bool world_is_calm(const struct world *w)
{
    return w->phase == PHASE_CALM;
}

bool world_node_is_up(const struct world *w, uint32_t node)
{
    return machine_is_up(&w->machines[node - 1]);
}

void world_expect_restart(struct world *w, uint32_t node)
{
    w->machines[node - 1].may_restart = true;
}

uint64_t world_node_starts(const struct world *w, uint32_t node)
{
    return w->machines[node - 1].starts;
}

bool world_was_stopped_while_starting(const struct world *w, uint32_t node)
{
    return w->machines[node - 1].was_stopped_while_starting;
}

uint32_t world_queue_leader(struct world *w, const char *vhost, const char *queue)
{
    uint32_t leader = 0;
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        if (!world_node_is_up(w, node)) {
            continue;
        }
        thread_visit(machine_of(w, node));
        // A node that is paused or cut off may only believe that it leads.
        if (image_leads(vhost, queue) && (leader == 0 || world_node_faults(w, node) == 0)) {
            leader = node;
        }
    }
    return leader;
}

bool world_runs_replica(struct world *w, uint32_t node, const char *vhost, const char *queue)
{
    thread_visit(machine_of(w, node));
    return image_runs_replica(vhost, queue);
}

uint32_t world_queue_members(struct world *w, uint32_t node, const char *vhost, const char *queue)
{
    thread_visit(machine_of(w, node));
    return image_queue_members(vhost, queue);
}

bool world_publish_waits_behind_chunks(struct world *w, uint32_t node, const char *vhost, const char *stream)
{
    thread_visit(machine_of(w, node));
    return image_publish_waits_behind_chunks(vhost, stream);
}

uint32_t world_metadata_leader(struct world *w)
{
    uint32_t leader = 0;
    uint64_t highest = 0;
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        if (!world_node_is_up(w, node)) {
            continue;
        }
        thread_visit(machine_of(w, node));
        if (image_metadata_term_led() > highest) {
            highest = image_metadata_term_led();
            leader = node;
        }
    }
    return leader;
}

uint64_t world_metadata_entries(struct world *w, uint32_t node)
{
    thread_visit(machine_of(w, node));
    return image_metadata_entries();
}

void world_set_metadata_full(struct world *w, bool is_full)
{
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        thread_visit(machine_of(w, node));
        image_set_metadata_full(is_full);
    }
}

void world_count(struct world *w, const char *name, uint64_t amount)
{
    if (w->figures) {
        sim_figures_add(w->figures, name, amount);
    }
}

// ---- a run ----

static void draw_physics(struct world *w)
{
    struct sim *s = &w->sim;
    struct world_physics *p = &w->physics;
    p->net_delay_min = sim_range(s, 20 * SIM_US, sim_chance(s, 4) ? 2 * SIM_MS : 300 * SIM_US);
    p->net_delay_spread = sim_range(s, 10 * SIM_US, p->net_delay_min);
    p->net_slow_one_in = sim_chance(s, 3) ? sim_range(s, 100, 2000) : 0;
    p->piece_one_in = sim_range(s, 2, 30);
    p->client_buffer_bytes = 2048u << rng_below(&s->rng, 7);
    p->peer_buffer_bytes = 32768u << rng_below(&s->rng, 6);
    p->sync_delay_min = sim_range(s, 50 * SIM_US, sim_chance(s, 3) ? 8 * SIM_MS : SIM_MS);
    p->sync_delay_spread = sim_range(s, 10 * SIM_US, p->sync_delay_min);
    p->sync_slow_one_in = sim_chance(s, 3) ? sim_range(s, 100, 1000) : 0;
    p->preempt_one_in = sim_chance(s, 2) ? sim_range(s, 100, 3000) : 0;
}

void world_set_steady(struct world *w, uint64_t client_buffer_bytes)
{
    w->physics = (struct world_physics){.net_delay_min = 50 * SIM_US,
                                        .client_buffer_bytes = client_buffer_bytes,
                                        .peer_buffer_bytes = 1 << 20,
                                        .sync_delay_min = 200 * SIM_US};
    world_set_link(w, 0, 0, (struct world_link){0});
}

void world_set_delays(struct world *w, uint64_t sync_ns, uint64_t wake_ns)
{
    w->physics.net_delay_min = SIM_US;
    w->physics.sync_delay_min = sync_ns;
    w->physics.wake_delay = wake_ns;
}

void world_set_large_buffers(struct world *w)
{
    w->physics.client_buffer_bytes = 256 << 10;
    w->physics.peer_buffer_bytes = 1 << 20;
}

typedef bool condition_fn(struct world *w, struct buf *why);

// Runs until the condition holds. It is a violation if that takes longer than `limit_s`.
static bool run_until(struct world *w, condition_fn *holds, uint64_t limit_s, const char *what)
{
    struct sim *s = &w->sim;
    const uint64_t end = s->now + limit_s * SIM_S;
    struct buf why = {0};
    while (!s->is_violated && !holds(w, &why)) {
        if (s->now >= end || s->counters.events > EVENTS_MAX) {
            sim_violation(s, "%s after %llu s and %llu events: %.*s", what,
                          (unsigned long long)(limit_s - (end > s->now ? end - s->now : 0) / SIM_S),
                          (unsigned long long)s->counters.events, (int)why.len,
                          why.len > 0 ? (const char *)why.ptr : "");
        }
        why.len = 0;
        sim_run_until(s, s->now + STEP_NS);
    }
    buf_deinit(&why);
    return !s->is_violated;
}

static bool all_are_ready(struct world *w, struct buf *why)
{
    for (uint32_t node = 1; node <= w->nodes_count; node++) {
        if (!machine_is_ready(machine_of(w, node))) {
            buf_printf(why, "node %u takes no clients", node);
            return false;
        }
        if (world_has_lost_data(w) && image_has_amnesiac()) {
            buf_printf(why, "node %u keeps a replica that has lost state", node);
            return false;
        }
        if (image_level() != held_level_now(w)) {
            buf_printf(why, "node %u is at level %u", node, image_level());
            return false;
        }
    }
    return true;
}

static bool faults_have_begun(struct world *w, struct buf *why)
{
    (void)why;
    return w->phase == PHASE_FAULTS;
}

static bool fault_time_is_up(struct world *w, struct buf *why)
{
    (void)why;
    return w->sim.now >= w->faults_until;
}

static bool is_settled(struct world *w, struct buf *why)
{
    faults_end_all(w);  // A loss of data ends only once its node is back.
    const bool is_done = w->workload->is_done(w->state, why);
    buf_printf(why, "%s", is_done ? "" : ". ");
    if (!all_are_ready(w, why) || !is_done) {
        return false;
    }
    buf_printf(why, "a node is still stopping, or cannot be revived");
    return faults_are_over(w);
}

static void on_start(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    machine_start(arg);
}

static bool form_cluster(struct world *w, const struct world_workload *workload)
{
    struct sim *s = &w->sim;
    w->workload = workload;
    w->state = workload->create ? workload->create(w) : NULL;
    w->phase = PHASE_FORMING;
    for (uint32_t i = 0; i < w->nodes_count; i++) {
        machine_configure(&w->machines[i]);
    }
    for (uint32_t i = 0; i < w->nodes_count; i++) {
        sim_at(s, sim_range(s, 0, 50 * SIM_MS), on_start, &w->machines[i], 0);
    }
    const bool is_formed = run_until(w, all_are_ready, FORMING_S, "the cluster has not formed") &&
                           run_until(w, held_level_is_set, FORMING_S, "the level is not held");
    w->phase = PHASE_DECLARING;
    return is_formed;
}

static void await_memory(struct world *w)
{
    run_until(w, checks_memory_is_returned, RETURNING_S, "the clients have left, but memory is held");
}

static void run_workload(struct world *w)
{
    struct sim *s = &w->sim;
    sim_log(s, "the workload %s starts", w->workload->name);
    w->workload->start(w->state);
    if (!run_until(w, faults_have_begun, DECLARING_S, "the workload is not set up") ||
        !run_until(w, fault_time_is_up, (w->faults_until - s->now) / SIM_S + 1, "the faults go on")) {
        return;
    }
    sim_log(s, "calm");
    const uint64_t calm_at = s->now;
    w->phase = PHASE_CALM;
    faults_end_all(w);
    w->workload->calm(w->state);
    if (run_until(w, is_settled, WORLD_SETTLE_S,
                  "the faults have ended, but not everything has come to rest")) {
        s->counters.settle_ns = s->now - calm_at;
        w->workload->finish(w->state);
        await_memory(w);
    }
}

static void *alloc_json(size_t bytes)
{
    return kernel_alloc(bytes, _Alignof(max_align_t));
}

static struct world *world_create(uint64_t seed, bool is_wide)
{
    json_object_seed(1);
    json_set_alloc_funcs(alloc_json, kernel_free);
    struct world *w = mem_zalloc(sizeof(*w));
    sim_init_events(&w->sim, seed);
    list_init(&w->client_sockets);
    list_init(&w->commands);
    map_init_u64(&w->groups[WORLD_FIRST_SITE]);
    map_init_u64(&w->groups[WORLD_SECOND_SITE]);
    w->inspected_vhost[0] = '/';
    for (uint32_t i = 0; i < WORLD_NODES_MAX; i++) {
        machine_init(&w->machines[i], w, i + 1);
        for (uint32_t k = 0; k < WORLD_NODES_MAX; k++) {
            list_init(&w->links[i][k].waiting);
        }
    }
    w->nodes_count = sim_chance(&w->sim, 6) ? 1 : 3;
    if (is_wide && w->nodes_count == 3 && sim_chance(&w->sim, 5)) {
        w->nodes_count = 5;
    }
    w->is_wide = is_wide;
    draw_physics(w);
    faults_draw(w);
    return w;
}

static bool world_destroy(struct world *w, char *violation, size_t violation_size)
{
    const bool is_ok = !w->sim.is_violated;
    snprintf(violation, violation_size, "%s", w->sim.violation);
    for (uint32_t i = 0; i < WORLD_NODES_MAX; i++) {
        machine_deinit(&w->machines[i]);
    }
    sim_deinit_events(&w->sim);
    if (w->workload->destroy) {
        w->workload->destroy(w->state);
    }
    commands_free(w);
    client_sockets_free(w);
    tcp_free_all(w);
    checks_forget_site(w, WORLD_FIRST_SITE);
    checks_forget_site(w, WORLD_SECOND_SITE);
    data_loss_free(w);
    buf_deinit(&w->config);
    free(w);
    return is_ok;
}

struct world *world_begin(uint64_t seed, const struct world_workload *workload)
{
    struct world *w = world_create(seed, false);
    form_cluster(w, workload);
    return w;
}

bool world_end(struct world *w, char *violation, size_t violation_size)
{
    w->phase = PHASE_CALM;
    faults_end_all(w);
    await_memory(w);
    return world_destroy(w, violation, violation_size);
}

bool world_run(uint64_t seed, const struct world_workload *workload, bool is_verbose,
               struct sim_counters *total, struct sim_figures *figures, uint64_t *trace, char *violation,
               size_t violation_size)
{
    struct world *w = world_create(seed, true);
    struct sim *s = &w->sim;
    s->is_verbose = is_verbose;
    w->figures = figures;
    const bool is_formed = form_cluster(w, workload);
    world_count(w, "clusters_of_five", w->nodes_count == 5 && w->second_site_nodes == 0);
    if (is_formed) {
        run_workload(w);
    }
    sim_branches_stop_aiming();
    world_count(w, "node_seeds", 1);
    world_count(w, "node_seconds", s->now / SIM_S);
    sim_counters_add(total, &s->counters);
    *trace = s->trace;
    return world_destroy(w, violation, violation_size);
}
