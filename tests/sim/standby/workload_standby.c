// SPDX-License-Identifier: Apache-2.0
// A standby follows the jobs of its primary (jobs.h) under faults on both sites, and is then promoted.
#include "node/base/mem.h"
#include "tests/sim/standby/jobs.h"
#include <stdlib.h>

#define AGAIN_NS (100 * SIM_MS)

// ---- deleting a queue that its jobs have left ----

static void on_reopen(struct sim *s, void *arg, uint64_t unused)
{
    struct jobs *j = arg;
    (void)s;
    (void)unused;
    j->closed_stage = NO_STAGE;
}

// After a failure the queue may still go at any time, so it stays closed.
static void on_deleted(void *ctx, const json_t *answer)
{
    struct jobs *j = ctx;
    if (jobs_answer_is_ok(answer)) {
        world_count(j->world, "deleted_primaries", 1);
        sim_at(j->sim, sim_range(j->sim, 0, 2 * SIM_S), on_reopen, j, 0);
    }
}

static void on_delete_due(struct sim *s, void *arg, uint64_t stage)
{
    struct jobs *j = arg;
    if (j->step != STEP_FOLLOW) {
        return;
    }
    if (j->closed_stage == NO_STAGE || !jobs_have_left(j, j->closed_stage)) {
        j->closed_stage = (int)stage;
        sim_at(s, AGAIN_NS, on_delete_due, j, stage);
        return;
    }
    j->is_deleting = j->has_deleted = true;
    world_command(j->world, world_any_node_of(j->world, PRIMARY),
                  world_request("delete_queue", j->stages[stage].name, NULL), on_deleted, j);
}

// ---- faults of the link ----

static void on_cut(struct sim *s, void *arg, uint64_t is_cut)
{
    (void)s;
    world_cut_sites(((struct jobs *)arg)->world, is_cut);
}

// Another node takes the link over, and a frozen one then goes on with the batch that has waited for it. A
// forced promotion shows what that has done, before any round can mend it.
static void on_batch_for_owner(struct sim *s, void *arg, uint64_t node)
{
    struct jobs *j = arg;
    const uint64_t duration_ns = sim_range(s, 2500 * SIM_MS, 2 * SIM_S);
    const enum world_fault fault = sim_chance(s, 3) ? WORLD_KILL : WORLD_PAUSE;
    if (j->step != STEP_FOLLOW || !world_inject(j->world, fault, (uint32_t)node, 0, duration_ns)) {
        return;
    }
    world_count(j->world, "frozen_standby_links", fault == WORLD_PAUSE);
    if (j->ending == ENDING_FORCED) {
        sim_at(s, duration_ns, on_cut, j, true);
        j->promote_at = s->now + duration_ns + SIM_S;
    }
}

static void on_freeze_due(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    world_watch_between_sites(((struct jobs *)arg)->world, span_str("\x05group"), on_batch_for_owner, arg);
}

// Rounds stay incomplete while a queue on either site has no leader.
static void on_node_fails(struct sim *s, void *arg, uint64_t duration_ns)
{
    static const enum world_fault FAULTS[] = {WORLD_KILL, WORLD_POWER_CUT, WORLD_CUT_OFF, WORLD_DISK_STALL};
    struct jobs *j = arg;
    const enum world_fault fault = FAULTS[rng_below(&s->rng, sizeof(FAULTS) / sizeof(FAULTS[0]))];
    world_inject(j->world, fault, world_any_node(j->world), 0, duration_ns);
}

void jobs_begin_faults(struct jobs *j)
{
    struct sim *s = j->sim;
    const uint64_t follow_ns = sim_range(s, 6 * SIM_S, 4 * SIM_S);
    j->promote_at = s->now + follow_ns;
    world_begin_faults(j->world, follow_ns + 3 * SIM_S);
    if (j->ending == ENDING_FORCED && !sim_chance(s, 4)) {
        sim_at(s, follow_ns - sim_range(s, 0, SIM_S), on_cut, j, true);
    } else if (sim_chance(s, 3)) {
        const uint64_t at_ns =
            j->ending == ENDING_PLANNED ? follow_ns + sim_range(s, 0, 2 * SIM_S) : follow_ns / 4;
        sim_at(s, at_ns, on_cut, j, true);
        sim_at(s, at_ns + sim_range(s, 0, 3 * SIM_S), on_cut, j, false);
    }
    if (sim_chance(s, 2)) {
        sim_at(s, follow_ns - 3 * SIM_S + sim_range(s, 0, 4 * SIM_S), on_node_fails, j, 4 * SIM_S);
    }
    if (!sim_chance(s, 3)) {
        world_command(j->world, world_any_node_of(j->world, STANDBY), world_request("rebalance", "all", NULL),
                      NULL, NULL);
        sim_at(s, sim_range(s, 1500 * SIM_MS, SIM_S), on_freeze_due, j, 0);
    }
    const int stage = (int)rng_below(&s->rng, STAGES - 1);
    if (sim_chance(s, 2) && stage != j->stream_stage && !(j->has_shovel && stage == j->stream_stage + 1)) {
        sim_at(s, sim_range(s, 0, follow_ns), on_delete_due, j, (uint64_t)stage);
    }
}

// ---- the workload ----

static void choose_stage(struct jobs *j, int n)
{
    static const char *const TYPES[] = {"quorum x-delivery-limit=-1", "quorum x-delivery-limit=-1", "classic",
                                        "classic", "classic x-consensus-engine=raft"};
    struct stage *stage = &j->stages[n];
    snprintf(stage->name, sizeof(stage->name), "stage-%d", n);
    if (n == j->stream_stage) {
        snprintf(stage->arguments, sizeof(stage->arguments), "x-queue-type=stream x-stream-sync=commit");
        return;
    }
    stage->has_groups = sim_chance(j->sim, 3);
    snprintf(stage->arguments, sizeof(stage->arguments), "x-queue-type=%s x-deduplication-window=3600000 %s",
             TYPES[rng_below(&j->sim->rng, sizeof(TYPES) / sizeof(TYPES[0]))],
             stage->has_groups ? "x-message-group-by=header:group" : "");
}

static void choose_sites(struct world *w)
{
    struct sim *s = world_sim(w);
    const uint32_t primary_nodes = sim_chance(s, 3) ? 1 : 3;
    world_set_sites(w, primary_nodes, sim_chance(s, 3) ? 1 : 3);
    world_set_site_link(w, (struct world_link){.bits_per_s = 100000000,
                                               .delay_ns = sim_range(s, SIM_MS, 80 * SIM_MS),
                                               .queue_ns = 20 * SIM_MS});
    if (sim_chance(s, 2)) {
        world_set_site_clocks(w, PRIMARY, sim_chance(s, 2) ? 86400000 : -86400000);
    }
    world_configure(w, "consumer_disconnected_timeout = 1000");
    if (sim_chance(s, 3)) {
        world_forbid(w, WORLD_ALL_FAULTS & ~WORLD_TRANSFER);
    }
}

static void *create(struct world *w)
{
    static const enum jobs_ending ENDINGS[] = {ENDING_FORCED, ENDING_FORCED, ENDING_PLANNED, ENDING_AT_REST};
    struct jobs *j = mem_zalloc(sizeof(*j));
    j->world = w;
    j->sim = world_sim(w);
    j->closed_stage = NO_STAGE;
    j->ending = ENDINGS[rng_below(&j->sim->rng, sizeof(ENDINGS) / sizeof(ENDINGS[0]))];
    j->stream_stage = (int)rng_below(&j->sim->rng, STAGES - 1);
    j->has_shovel = j->stream_stage < STAGES - 2 && sim_chance(j->sim, 2);  // A worker declares its target.
    for (int n = 0; n < STAGES; n++) {
        choose_stage(j, n);
    }
    choose_sites(w);
    return j;
}

static void start(void *state)
{
    jobs_workers_start(state);
    jobs_operator_start(state);
}

static void calm(void *state)
{
    (void)state;
}

static bool is_done(void *state, struct buf *why)
{
    const struct jobs *j = state;
    if (j->step == STEP_FINISH_JOBS) {
        jobs_are_finished(j, why);
    } else if (j->step != STEP_DONE) {
        buf_printf(why, "the operator is at step %d, after %s", j->step, j->last_answer);
    }
    return j->step == STEP_DONE;
}

static void finish(void *state)
{
    const struct jobs *j = state;
    world_count(j->world, "forced_promotions", j->ending == ENDING_FORCED);
    world_count(j->world, "planned_promotions", j->ending != ENDING_FORCED);
    world_count(j->world, "incomplete_promotions", j->accepts_incomplete);
}

static void destroy(void *state)
{
    jobs_workers_free(state);
    free(state);
}

const struct world_workload workload_standby = {.name = "standby",
                                                .create = create,
                                                .start = start,
                                                .calm = calm,
                                                .is_done = is_done,
                                                .finish = finish,
                                                .destroy = destroy};
