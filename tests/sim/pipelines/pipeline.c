// SPDX-License-Identifier: Apache-2.0
#include "tests/sim/pipelines/pipeline.h"
#include <stdlib.h>

#define RECONNECT_NS (300 * SIM_MS)
enum { JOBS_PER_TICK = 3 };

static json_t *queue_of(const char *name, const char *arguments)
{
    return json_pack("{s:s, s:s, s:b, s:b, s:o}", "vhost", "/", "name", name, "durable", true, "auto_delete",
                     false, "arguments", json_loads(arguments, 0, NULL));
}

static json_t *binding_of(const char *queue, const char *key)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s, s:{}}", "vhost", "/", "source", "amq.topic", "destination",
                     queue, "destination_type", "queue", "routing_key", key, "arguments");
}

json_t *pipeline_declaration(const char *jobs_arguments, const char *results_arguments, unsigned extras)
{
    json_t *queues =
        json_pack("[o, o]", queue_of("jobs", jobs_arguments), queue_of("results", results_arguments));
    json_t *bindings = json_pack("[o, o]", binding_of("jobs", "jobs"), binding_of("results", "results"));
    if (extras & PIPELINE_COPIES) {
        json_array_append_new(queues, queue_of("copies", "{\"x-queue-type\": \"classic\"}"));
        json_array_append_new(bindings, binding_of("copies", "results"));
    }
    if (extras & PIPELINE_AUDIT) {
        json_array_append_new(queues,
                              queue_of("audit", "{\"x-queue-type\": \"classic\", \"x-message-ttl\": 100}"));
        json_array_append_new(bindings, binding_of("audit", "jobs"));
    }
    json_t *definitions = json_pack("{s:o, s:o}", "queues", queues, "bindings", bindings);
    char *text = json_dumps(definitions, JSON_COMPACT);
    json_t *request = world_request("import_definitions", NULL);
    json_object_set_new(request, "body", json_string(text));
    free(text);
    json_decref(definitions);
    return request;
}

struct pipeline_application *pipeline_add(struct pipeline *p, enum pipeline_role role,
                                          enum default_protocol protocol, uint32_t node)
{
    static const struct default_setup SETUPS[] = {[PIPELINE_FEEDER] = {.key = "jobs", .wants_confirms = true},
                                                  [PIPELINE_WORKER] = {.queue = "jobs", .key = "results"},
                                                  [PIPELINE_COLLECTOR] = {.queue = "results"}};
    assert(p->applications_count < PIPELINE_APPLICATIONS_MAX);
    struct pipeline_application *a = &p->applications[p->applications_count++];
    *a = (struct pipeline_application){.role = role, .setup = SETUPS[role], .node = node};
    a->setup.protocol = protocol;
    return a;
}

// ---- the roles ----

static void feed(struct pipeline *p, struct pipeline_application *a)
{
    bool wants_job = p->is_feeding && p->jobs < PIPELINE_JOBS_MAX;
    for (int i = 0; i < PIPELINE_WINDOW; i++) {
        if (a->window[i].number != 0 && default_is_confirmed(&a->client, a->window[i].number)) {
            p->is_confirmed[a->window[i].job] = true;
            a->window[i].job = 0;
            a->window[i].number = 0;
        }
        if (a->window[i].job == 0 && wants_job) {
            a->window[i].job = ++p->jobs;
            wants_job = false;
        }
        if (a->window[i].job != 0 && a->window[i].number == 0 && default_may_publish(&a->client)) {
            a->window[i].number = default_publish(&a->client, a->window[i].job, 0);
            p->sends[a->window[i].job]++;
        }
    }
}

static void work(struct pipeline *p, struct pipeline_application *a)
{
    struct default_delivery d;
    for (int i = 0; i < JOBS_PER_TICK && default_may_publish(&a->client) && default_take(&a->client, &d);
         i++) {
        if (p->runs[d.job]++ == 0) {
            p->stops_before[d.job] = a->stops_when_idle;  // A buffered job may outlast a whole restart.
        }
        default_publish(&a->client, d.job, p->result_bytes);
        default_ack(&a->client, &d);
    }
    if (a->client.deliveries_pos == a->client.deliveries.len) {
        a->stops_when_idle = p->stops_ended;
    }
}

static void collect(struct pipeline *p, struct pipeline_application *a)
{
    for (struct default_delivery d; default_take(&a->client, &d);) {
        assert(d.job >= 1 && d.job <= p->jobs);
        p->is_done[d.job] = true;
        default_ack(&a->client, &d);
    }
}

static void step(struct pipeline *p, struct pipeline_application *a, uint64_t now)
{
    static void (*const ROLES[])(struct pipeline *, struct pipeline_application *) = {
        [PIPELINE_FEEDER] = feed, [PIPELINE_WORKER] = work, [PIPELINE_COLLECTOR] = collect};
    if (a->client.socket) {
        ROLES[a->role](p, a);
    } else if (now >= a->rests_until) {
        default_connect(&a->client, p->world, a->node, a->setup);
        a->connects++;
    }
    if (a->client.has_ended) {
        default_close(&a->client);
        for (int i = 0; i < PIPELINE_WINDOW; i++) {
            a->window[i].number = 0;
        }
        a->node = a->node % world_nodes_count(p->world) + 1;
        a->rests_until = now + RECONNECT_NS;
    }
}

static void count_stops(struct pipeline *p)
{
    assert(world_nodes_count(p->world) <= PIPELINE_NODES_MAX);
    for (uint32_t node = 1; node <= world_nodes_count(p->world); node++) {
        const uint32_t before = p->stops_under_way[node];
        const uint32_t now = world_node_faults(p->world, node) & (WORLD_RESTART | WORLD_MAINTENANCE);
        p->stops_begun += (uint32_t)__builtin_popcount(now & ~before);
        p->stops_ended += (uint32_t)__builtin_popcount(before & ~now);
        p->stops_under_way[node] = now;
    }
}

// A classic queue that moves to a stopping node takes its jobs back once more (docs/start/guarantees.md).
static void count_move_into_stop(struct pipeline *p)
{
    uint32_t stopping = 0;
    for (uint32_t node = 1; node <= world_nodes_count(p->world); node++) {
        if (p->stops_under_way[node] & WORLD_RESTART) {
            stopping |= 1u << node;
        }
    }
    p->stopped_since_seen |= stopping;
    const uint32_t leader = world_queue_leader(p->world, "/", "jobs");
    if (leader == 0) {
        return;
    }
    // A move has at most two members. A queue that a policy replicates has three, and only elects a leader.
    const bool has_moved = leader != p->jobs_node && world_queue_members(p->world, leader, "/", "jobs") <= 2;
    if (has_moved && (p->stopped_since_seen >> leader & 1)) {
        p->stops_begun++;
        p->stops_ended++;
    }
    p->jobs_node = leader;
    p->stopped_since_seen = stopping;
}

static void on_tick(struct sim *s, void *arg, uint64_t unused)
{
    struct pipeline *p = arg;
    if (p->has_ended) {
        return;
    }
    count_stops(p);
    if (p->may_move_classic_jobs) {
        count_move_into_stop(p);
    }
    for (uint32_t i = 0; i < p->applications_count; i++) {
        step(p, &p->applications[i], s->now);
    }
    sim_at(s, p->tick_ns, on_tick, p, unused);
}

void pipeline_start(struct pipeline *p)
{
    on_tick(world_sim(p->world), p, 0);
}

void pipeline_allow_loss(struct pipeline *p)
{
    for (uint32_t job = 1; job <= p->jobs; job++) {
        p->may_be_lost[job] = p->runs[job] > 0;
    }
}

// ---- the end ----

bool pipeline_is_done(const struct pipeline *p, struct buf *why)
{
    uint32_t missing = 0;
    for (uint32_t job = 1; job <= p->jobs; job++) {
        if (!p->is_confirmed[job]) {
            buf_printf(why, "the publisher of job %u has had neither a confirm nor a close", job);
            return false;
        }
        if (!p->is_done[job] && !p->may_be_lost[job] && missing++ == 0) {
            buf_printf(why, "job %u has no result", job);
        }
    }
    if (missing > 0) {
        buf_printf(why, ", and that holds for %u of %u jobs", missing, p->jobs);
    }
    return missing == 0;
}

uint32_t pipeline_find_repeated_job(const struct pipeline *p)
{
    for (uint32_t job = 1; job <= p->jobs; job++) {
        const uint32_t stops = p->stops_begun - p->stops_before[job];
        if (p->runs[job] > p->sends[job] * (1 + stops)) {
            return job;
        }
    }
    return 0;
}

void pipeline_end(struct pipeline *p)
{
    p->has_ended = true;
    for (uint32_t i = 0; i < p->applications_count; i++) {
        default_close(&p->applications[i].client);
    }
}

void pipeline_free(struct pipeline *p)
{
    for (uint32_t i = 0; i < p->applications_count; i++) {
        default_free(&p->applications[i].client);
    }
}
