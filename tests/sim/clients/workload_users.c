// SPDX-License-Identifier: Apache-2.0
// No node gives an answer that another has outdated (docs/start/guarantees.md).
//
// An operator adds a user, gives it permissions, and takes one of the two away again, each through any node.
// As soon as a change is answered, the operator lists it or logs in through another node. Often a fault has
// just hit that node, or the metadata leader too. Some seeds begin at the previous release's level.
#include "node/base/level.h"
#include "node/base/mem.h"
#include "tests/sim/clients/workload.h"
#include "tests/sim/node/clocks.h"
#include <stdlib.h>

enum change { ADDS_USER, PERMITS, TAKES_AWAY };
#define PATIENCE_NS (15 * SIM_S)

struct changes {
    struct world *world;
    struct sim *sim;
    uint32_t users, aimed_faults_left;
    bool is_busy;
    enum change change;
    char user[16];
    uint32_t reader;           // The node that is asked afterwards.
    uint64_t unproven_passes;  // Of that node, before it was asked.
    struct world_socket *socket;
    uint64_t logins;
};

static void make_change(struct sim *s, void *arg, uint64_t unused);

static void go_on(struct changes *c, enum change next)
{
    if (c->socket) {
        world_socket_reset(c->socket);
        c->socket = NULL;
    }
    c->change = next;
    sim_at(c->sim, sim_range(c->sim, SIM_MS, 300 * SIM_MS), make_change, c, 0);
}

// ---- reading ----

static void judge(struct changes *c, const char *how, bool is_there)
{
    const bool is_excused = world_unproven_passes(c->world, c->reader) != c->unproven_passes &&
                            world_last_fault_ns(c->world, RUN_FAILURES | RUN_ALARMS, 0) != 0;
    if (!is_excused && is_there != (c->change != TAKES_AWAY)) {
        sim_violation(c->sim, "%s on node %u misses the last change of %s", how, c->reader, c->user);
    }
    world_count(c->world, "current_answers", !is_excused);
    go_on(c, c->change == TAKES_AWAY ? ADDS_USER : c->change + 1);
}

static void on_listed(void *ctx, const json_t *answer)
{
    struct changes *c = ctx;
    const json_t *rows = json_object_get(answer, "rows");
    if (!rows) {
        go_on(c, ADDS_USER);
        return;
    }
    bool is_there = false;
    for (size_t i = 0; i < json_array_size(rows); i++) {
        is_there |= strcmp(json_string_value(json_array_get(json_array_get(rows, i), 0)), c->user) == 0;
    }
    judge(c, "a listing", is_there);
}

// The first letter tells CONNECTED from ERROR. A node that is stopping or drained refuses anyone.
static void on_received(void *ctx, struct span bytes)
{
    struct changes *c = ctx;
    const bool is_accepted = bytes.ptr[0] == 'C';
    if (!is_accepted && world_last_fault_ns(c->world, WORLD_RESTART | WORLD_MAINTENANCE, c->reader) != 0) {
        go_on(c, ADDS_USER);
    } else {
        judge(c, "a login", is_accepted);
    }
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)how;
    go_on(ctx, ADDS_USER);
}

static void give_up(struct sim *s, void *arg, uint64_t login)
{
    struct changes *c = arg;
    if (c->socket && c->logins == login) {
        if (world_last_fault_ns(c->world, RUN_FAILURES, 0) == 0) {
            sim_violation(s, "the login of %s is not answered, although nothing has failed", c->user);
        }
        go_on(c, ADDS_USER);
    }
}

static void log_in(struct changes *c)
{
    static const struct world_socket_handler HANDLER = {.received = on_received, .ended = on_ended};
    struct buf frame = {0};
    buf_printf(&frame, "CONNECT\naccept-version:1.2\nhost:/\nlogin:%s\npasscode:secret\n\n%c", c->user, 0);
    c->socket = world_connect(c->world, c->reader, WORLD_STOMP, &HANDLER, c);
    world_socket_send(c->socket, buf_span(&frame));
    buf_deinit(&frame);
    sim_at(c->sim, PATIENCE_NS, give_up, c, ++c->logins);
}

static void on_changed(void *ctx, const json_t *answer)
{
    struct changes *c = ctx;
    c->unproven_passes = world_unproven_passes(c->world, c->reader);
    if (!answer || json_integer_value(json_object_get(answer, "exit")) != 0) {
        go_on(c, ADDS_USER);
    } else if (c->change != ADDS_USER && sim_chance(c->sim, 2)) {
        log_in(c);
    } else {
        const char *verb = c->change == ADDS_USER ? "list_users" : "list_permissions";
        world_command(c->world, c->reader, world_request(verb, NULL), on_listed, c);
    }
}

// ---- changing ----

static void hit_reader(struct changes *c)
{
    struct world *w = c->world;
    const uint32_t leader = world_metadata_leader(w);
    const uint64_t duration_ns = sim_range(c->sim, 20 * SIM_MS, sim_chance(c->sim, 2) ? SIM_S : 4 * SIM_S);
    switch (sim_range(c->sim, 0, 5)) {
    case 0:
        world_slow_disk(w, c->reader, sim_range(c->sim, SIM_MS, 300 * SIM_MS), duration_ns);
        break;
    case 1:
        world_stutter(w, c->reader, 600 * SIM_MS, 50 * SIM_MS, duration_ns);
        break;
    case 2:  // When it goes on, only its clock tells it that time has passed.
        world_inject(w, WORLD_PAUSE, c->reader, 0, SIM_S + duration_ns);
        world_inject(w, WORLD_CUT_OFF, c->reader, 0, SIM_S + duration_ns + 200 * SIM_MS);
        break;
    default:
        world_inject(w, WORLD_CUT_OFF, c->reader, 0, duration_ns);
        if (leader != 0 && leader != c->reader && sim_chance(c->sim, 2)) {
            world_inject(w, WORLD_KILL, leader, 0, SIM_MS);
        }
    }
}

static void make_change(struct sim *s, void *arg, uint64_t unused)
{
    struct changes *c = arg;
    (void)unused;
    c->is_busy = !world_is_calm(c->world);
    if (!c->is_busy) {
        return;
    }
    json_t *request;
    if (c->change == ADDS_USER) {
        snprintf(c->user, sizeof(c->user), "user-%u", ++c->users);
        request = world_request("add_user", c->user, "secret", NULL);
    } else if (c->change == PERMITS) {
        request = world_request("set_permissions", c->user, ".*", ".*", ".*", NULL);
    } else {
        request = world_request(sim_chance(s, 2) ? "delete_user" : "clear_permissions", c->user, NULL);
    }
    const uint32_t writer = world_any_node(c->world);
    c->reader = world_any_node(c->world);
    sim_log(s, "%s is changed on node %u and read on node %u", c->user, writer, c->reader);
    if (c->reader != writer && c->aimed_faults_left > 0 && sim_chance(s, 2)) {
        c->aimed_faults_left--;
        hit_reader(c);
    }
    world_command(c->world, writer, request, on_changed, c);
}

// ---- the workload ----

static void *create(struct world *w)
{
    struct changes *c = mem_zalloc(sizeof(*c));
    c->world = w;
    c->sim = world_sim(w);
    c->aimed_faults_left = (uint32_t)sim_range(c->sim, 0, 16);
    world_set_nodes_count(w, sim_chance(c->sim, 2) ? 5 : 3);
    if (sim_chance(c->sim, 2)) {
        world_forbid(w, WORLD_ALL_FAULTS);  // The nodes then hold leases when an aimed fault strikes.
    }
    if (sim_chance(c->sim, 2)) {
        world_vary_clock_speeds(w);
    }
    if (sim_chance(c->sim, 4)) {
        world_reject_at_cuts(w);
    }
    if (sim_chance(c->sim, 3)) {
        world_hold_level(w, CLUSTER_LEVEL_OWN - 1);
    }
    return c;
}

static void start(void *state)
{
    struct changes *c = state;
    world_begin_faults(c->world, sim_range(c->sim, 8 * SIM_S, 16 * SIM_S));
    make_change(c->sim, c, 0);
}

static void do_nothing(void *state)
{
    (void)state;
}

static bool is_done(void *state, struct buf *why)
{
    const struct changes *c = state;
    if (c->is_busy) {
        buf_printf(why, "the operator still waits for an answer about %s", c->user);
    }
    return !c->is_busy;
}

static void destroy(void *state)
{
    free(state);
}

const struct world_workload workload_users = {.name = "users",
                                              .create = create,
                                              .start = start,
                                              .calm = do_nothing,
                                              .is_done = is_done,
                                              .finish = do_nothing,
                                              .destroy = destroy};
