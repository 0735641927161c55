// SPDX-License-Identifier: Apache-2.0
// A pipeline of default clients under planned stops: restarts and drains, also of several nodes at once,
// moves of queues, changes of their engine, and alarms. A slow disk or a narrow network makes the results lag
// behind the acknowledgements. Nothing fails, so every job must get its result, and none may run again
// more than once for each stop (docs/start/guarantees.md, "Without confirms").
#include "node/base/mem.h"
#include "tests/sim/pipelines/pipeline.h"
#include <stdlib.h>

enum {
    STOPS = WORLD_RESTART | WORLD_MAINTENANCE,
    PLANNED =
        STOPS | WORLD_TRANSFER | WORLD_REPLICAS | WORLD_COMMANDS | WORLD_MEMORY_ALARM | WORLD_DISK_ALARM,
    QUIET_POLLS = 40,  // Of is_done. Repeated jobs have passed by then.
};

struct pipelines {
    struct pipeline pipeline;
    struct world *world;
    struct sim *sim;
    json_t *declaration;
    uint32_t quiet_polls;
    bool are_results_classic;
    uint32_t results_node, copies_node;  // Where these queues were last led.
};

static const char QUORUM[] = "{\"x-queue-type\": \"quorum\"}", CLASSIC[] = "{\"x-queue-type\": \"classic\"}";

static const char *any_arguments(struct sim *s)
{
    return sim_range(s, 0, 2) == 0 ? QUORUM : CLASSIC;
}

static void *create(struct world *w)
{
    struct pipelines *all = mem_zalloc(sizeof(*all));
    struct sim *s = all->sim = world_sim(w);
    all->world = w;
    world_forbid(w, WORLD_ALL_FAULTS & ~(uint32_t)PLANNED);
    if (!sim_chance(s, 3)) {
        world_forbid(w, WORLD_MEMORY_ALARM | WORLD_DISK_ALARM);  // They would keep most of a run idle.
    }
    if (sim_chance(s, 3)) {
        world_set_link(w, 0, 0,
                       (struct world_link){.bits_per_s = sim_range(s, 10, 50) * 1000000,
                                           .delay_ns = sim_range(s, 0, 20 * SIM_MS),
                                           .queue_ns = 20 * SIM_MS});
    }
    const char *jobs = any_arguments(s), *results = any_arguments(s);
    all->are_results_classic = results == CLASSIC;
    unsigned extras = sim_chance(s, 3) ? PIPELINE_AUDIT : 0;
    extras |= sim_chance(s, 3) ? PIPELINE_COPIES : 0;
    all->declaration = pipeline_declaration(jobs, results, extras);
    struct pipeline *p = &all->pipeline;
    *p = (struct pipeline){.world = w, .is_feeding = true, .tick_ns = sim_range(s, 10 * SIM_MS, 40 * SIM_MS)};
    p->result_bytes = sim_chance(s, 2) ? 100 : 16000;
    p->may_move_classic_jobs = jobs == CLASSIC;
    pipeline_add(p, PIPELINE_FEEDER, DEFAULT_AMQP09, world_any_node(w));
    pipeline_add(p, PIPELINE_FEEDER, DEFAULT_MQTT, world_any_node(w));
    for (uint64_t n = sim_range(s, 1, 3); n > 0; n--) {
        const enum default_protocol protocol =
            (enum default_protocol)sim_range(s, DEFAULT_AMQP09, DEFAULT_STOMP + 1);
        struct pipeline_application *worker = pipeline_add(p, PIPELINE_WORKER, protocol, world_any_node(w));
        worker->setup.has_two_channels = sim_chance(s, 2);
    }
    pipeline_add(p, PIPELINE_COLLECTOR, DEFAULT_AMQP09, world_any_node(w));
    if (extras & PIPELINE_COPIES) {  // One of the two queues must have each result.
        pipeline_add(p, PIPELINE_COLLECTOR, DEFAULT_AMQP09, world_any_node(w))->setup.queue = "copies";
    }
    return all;
}

// ---- a stop during a start ----

// `node` keeps the last known leader of the queue.
static bool was_stopped_while_starting(struct world *w, const char *queue, uint32_t *node)
{
    const uint32_t leader = world_queue_leader(w, "/", queue);
    if (leader != 0) {
        *node = leader;
    }
    return *node != 0 && world_was_stopped_while_starting(w, *node);
}

// A classic queue can then miss results (docs/start/guarantees.md, "What still needs confirms").
static void watch_starts(struct sim *s, void *arg, uint64_t unused)
{
    struct pipelines *all = arg;
    const bool may_miss_results = was_stopped_while_starting(all->world, "results", &all->results_node);
    const bool may_miss_copies = was_stopped_while_starting(all->world, "copies", &all->copies_node);
    if (may_miss_results || may_miss_copies) {
        pipeline_allow_loss(&all->pipeline);
    }
    if (!all->pipeline.has_ended) {
        sim_at(s, all->pipeline.tick_ns, watch_starts, all, unused);
    }
}

// ---- the operator ----

static void stop_node(struct sim *s, void *arg, uint64_t node)
{
    const struct pipelines *all = arg;
    const enum world_fault how = sim_chance(s, 4) ? WORLD_MAINTENANCE : WORLD_RESTART;
    world_inject(all->world, how, (uint32_t)node, 0, sim_range(s, 100 * SIM_MS, 3 * SIM_S));
}

static void operate(struct sim *s, void *arg, uint64_t unused)
{
    struct pipelines *all = arg;
    struct world *w = all->world;
    if (world_is_calm(w)) {
        return;
    }
    const uint32_t results_node = world_queue_leader(w, "/", "results");
    if (results_node != 0 && sim_chance(s, 2)) {
        world_slow_disk(w, results_node, sim_range(s, 20 * SIM_MS, 300 * SIM_MS), 2 * SIM_S);
    }
    const uint64_t choice = sim_range(s, 0, 6);
    if (choice == 0) {
        const char *policy =
            sim_chance(s, 2) ? "{\"consensus-engine\": \"raft\"}" : "{\"consensus-engine\": \"solo\"}";
        json_t *request =
            world_request("set_policy", "--apply-to=classic_queues", "engine", ".", policy, NULL);
        world_command(w, world_any_node(w), request, NULL, NULL);
    } else if (choice == 1) {
        const char *node = world_node_name(w, world_any_node(w));
        json_t *request = world_request("move_queue", sim_chance(s, 2) ? "jobs" : "results", node, NULL);
        world_command(w, world_any_node(w), request, NULL, NULL);
    } else if (choice == 2) {
        for (uint32_t node = 1; node <= world_nodes_count(w); node++) {
            sim_at(s, 500 * SIM_MS + sim_range(s, 0, 50 * SIM_MS), stop_node, all, node);
        }
    } else {
        const bool is_aimed = results_node != 0 && sim_chance(s, 2);
        sim_at(s, 500 * SIM_MS, stop_node, all, is_aimed ? results_node : world_any_node(w));
    }
    sim_at(s, sim_range(s, SIM_S, 2 * SIM_S), operate, all, unused);
}

static void on_declared(void *ctx, const json_t *answer)
{
    struct pipelines *all = ctx;
    if (!answer || json_integer_value(json_object_get(answer, "exit")) != 0) {
        sim_violation(all->sim, "the queues of the pipeline cannot be declared");
        return;
    }
    pipeline_start(&all->pipeline);
    world_begin_faults(all->world, sim_range(all->sim, 3 * SIM_S, 8 * SIM_S));
    sim_at(all->sim, 300 * SIM_MS, operate, all, 0);
    if (all->are_results_classic) {
        watch_starts(all->sim, all, 0);
    }
}

// ---- the run ----

static void start(void *state)
{
    struct pipelines *all = state;
    world_command(all->world, world_any_node(all->world), json_deep_copy(all->declaration), on_declared, all);
}

static void calm(void *state)
{
    ((struct pipelines *)state)->pipeline.is_feeding = false;
}

static bool is_done(void *state, struct buf *why)
{
    struct pipelines *all = state;
    if (!pipeline_is_done(&all->pipeline, why) || ++all->quiet_polls < QUIET_POLLS) {
        return false;
    }
    pipeline_end(&all->pipeline);
    return true;
}

static void finish(void *state)
{
    const struct pipelines *all = state;
    const struct pipeline *p = &all->pipeline;
    const uint32_t job = pipeline_find_repeated_job(p);
    if (job != 0) {
        sim_violation(all->sim, "job %u was sent %u times, and has run %u times in %u stops", job,
                      p->sends[job], p->runs[job], p->stops_begun - p->stops_before[job]);
    }
    world_count(all->world, "pipeline_jobs", p->jobs);
}

static void destroy(void *state)
{
    struct pipelines *all = state;
    pipeline_free(&all->pipeline);
    json_decref(all->declaration);
    free(all);
}

const struct world_workload workload_pipelines = {.name = "pipelines",
                                                  .create = create,
                                                  .start = start,
                                                  .calm = calm,
                                                  .is_done = is_done,
                                                  .finish = finish,
                                                  .destroy = destroy};
