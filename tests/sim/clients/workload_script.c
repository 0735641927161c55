// SPDX-License-Identifier: Apache-2.0
// Plays the MQTT script of the seed (tests/mqtt_script), with faults that are aimed at its steps.
#include "node/base/mem.h"
#include "tests/mqtt_script/player.h"
#include "tests/sim/clients/workload.h"
#include <stdlib.h>

#define FAULTS_NS (20 * SIM_S)
#define POLL_NS (50 * SIM_MS)

enum { STEPS_DURING_A_FAULT = 12 };

struct script_run {
    struct world *world;
    struct sim *sim;
    struct player *player;
    uint32_t faults_left;
    uint32_t disturbed_steps;  // After some, the script waits for the cluster to recover.
    bool is_done;
};

static void advance(struct script_run *run);

static void set_time(struct script_run *run)
{
    const uint64_t fault_ns = world_last_fault_ns(run->world, RUN_FAILURES | RUN_ALARMS, 0);
    const bool is_disturbed = fault_ns != 0 && fault_ns + RUN_RECOVERY_NS >= run->sim->now;
    player_set_time(run->player, run->sim->now / SIM_MS, is_disturbed);
}

static void on_received(void *ctx, struct span bytes)
{
    struct player_link *link = ctx;
    struct script_run *run = link->player->sockets.ctx;
    set_time(run);
    player_on_bytes(link, bytes);
    advance(run);
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)how;
    struct player_link *link = ctx;
    struct script_run *run = link->player->sockets.ctx;
    set_time(run);
    player_on_end(link);
    advance(run);
}

static void open_socket(void *ctx, struct player_link *link, uint32_t node)
{
    static const struct world_socket_handler HANDLER = {.received = on_received, .ended = on_ended};
    struct script_run *run = ctx;
    link->socket =
        world_connect(run->world, node % world_nodes_count(run->world) + 1, WORLD_MQTT, &HANDLER, link);
}

static void send_bytes(void *ctx, struct player_link *link, struct span bytes)
{
    (void)ctx;
    world_socket_send(link->socket, bytes);
}

static void close_socket(void *ctx, struct player_link *link)
{
    (void)ctx;
    world_socket_close(link->socket);
}

static void log_line(void *ctx, struct span line)
{
    const struct script_run *run = ctx;
    sim_log(run->sim, "script: %.*s", (int)line.len, (const char *)line.ptr);
}

static void inject(struct sim *s, void *arg, uint64_t unused)
{
    (void)unused;
    struct script_run *run = arg;
    static const enum world_fault KINDS[] = {WORLD_KILL,        WORLD_POWER_CUT,  WORLD_RESTART,
                                             WORLD_PAUSE,       WORLD_CUT_OFF,    WORLD_MEMORY_ALARM,
                                             WORLD_BROKEN_LINK, WORLD_PEER_RESET, WORLD_DISK_STALL};
    const enum world_fault fault = KINDS[sim_range(s, 0, sizeof(KINDS) / sizeof(KINDS[0]))];
    const uint32_t node = world_any_node(run->world);
    const uint32_t other = fault == WORLD_BROKEN_LINK ? node % world_nodes_count(run->world) + 1 : 0;
    world_inject(run->world, fault, node, other, sim_range(s, 200 * SIM_MS, 5 * SIM_S));
}

static void advance(struct script_run *run)
{
    struct player *p = run->player;
    set_time(run);
    run->disturbed_steps = p->is_disturbed ? run->disturbed_steps : 0;
    if (player_poll(p) && !run->is_done && run->disturbed_steps < STEPS_DURING_A_FAULT) {
        set_time(run);
        run->disturbed_steps += p->is_disturbed;
        run->is_done = !player_begin_step(p);
        world_count(run->world, "script_steps", !run->is_done);
        if (!run->is_done && run->faults_left > 0 && sim_chance(run->sim, 30)) {
            run->faults_left--;
            sim_at(run->sim, sim_range(run->sim, 0, 5 * SIM_MS), inject, run, 0);
        }
    }
    if (p->model.violation[0] != '\0') {
        sim_violation(run->sim, "in step %u of the script, %s", p->model.step, p->model.violation);
    }
}

static void on_tick(struct sim *s, void *arg, uint64_t unused)
{
    advance(arg);
    sim_at(s, POLL_NS, on_tick, arg, unused);
}

static void *create(struct world *w)
{
    struct script_run *run = mem_zalloc(sizeof(*run));
    const struct player_sockets sockets = {open_socket, send_bytes, close_socket, log_line, run};
    run->world = w;
    run->sim = world_sim(w);
    run->player = player_create(run->sim->seed, &sockets);
    run->faults_left = (uint32_t)sim_range(run->sim, 0, 4);
    world_configure(w, "mqtt.durable_queue_type = %s", sim_chance(run->sim, 2) ? "quorum" : "classic");
    world_configure(w, "consumer_disconnected_timeout = 1000");
    world_forbid(w, RUN_FAILURES | RUN_ALARMS);
    return run;
}

static void start(void *state)
{
    struct script_run *run = state;
    world_begin_faults(run->world, run->faults_left > 0 ? FAULTS_NS : SIM_S);
    sim_at(run->sim, POLL_NS, on_tick, run, 0);
}

static void do_nothing(void *state)
{
    (void)state;
}

static bool is_done(void *state, struct buf *why)
{
    const struct script_run *run = state;
    if (!run->is_done) {
        buf_printf(why, "the script is at step %u", run->player->model.step);
    }
    return run->is_done;
}

static void destroy(void *state)
{
    struct script_run *run = state;
    player_destroy(run->player);
    free(run);
}

const struct world_workload workload_script = {.name = "script",
                                               .create = create,
                                               .start = start,
                                               .calm = do_nothing,
                                               .is_done = is_done,
                                               .finish = do_nothing,
                                               .destroy = destroy};
