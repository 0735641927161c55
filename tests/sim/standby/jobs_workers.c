// SPDX-License-Identifier: Apache-2.0
// The clients of both sites. A worker rests now and then, so that some jobs wait in a queue for several
// rounds and others pass it between two. After any failure it connects again.
#include "tests/sim/standby/jobs.h"

#define TICK_NS (25 * SIM_MS)
#define PATIENCE_NS (4 * SIM_S)
enum { PRODUCE_ONE_IN = 4, STANDBY_JOBS = 10, JOB_TTL_MS = 3600 * 1000 };

static bool keeps_offset(const struct job_worker *w)
{
    return w->from == w->jobs->stream_stage && w->to != NO_STAGE;
}

static bool is_wanted(const struct job_worker *w)
{
    const struct jobs *j = w->jobs;
    if (j->step > STEP_FINISH_JOBS || (keeps_offset(w) && j->has_shovel)) {
        return false;
    }
    if (w->site == STANDBY) {
        return j->opened_ns != 0 || (w->from == NO_STAGE && j->step >= STEP_AWAIT_COPY);
    }
    const bool uses_closed_stage =
        j->closed_stage != NO_STAGE &&
        (w->to == j->closed_stage || (w->from == j->closed_stage && j->is_deleting));
    return w->from != STAGES - 1 && !uses_closed_stage && !world_is_calm(j->world);
}

static void hang_up(struct job_worker *w)
{
    plain_close(&w->client);
    stored_offset_close(&w->offset);
    w->has_begun = false;
    w->seen = w->passed = w->finished = 0;
    w->rests_until = w->jobs->sim->now + sim_range(w->jobs->sim, 50 * SIM_MS, 500 * SIM_MS);
}

static void dial(struct job_worker *w)
{
    struct jobs *j = w->jobs;
    const uint32_t node = world_any_node_of(j->world, w->site);
    plain_connect(&w->client, j->world, node, "/");
    for (int stage = 0; stage < STAGES; stage++) {
        if (stage == w->from || stage == w->to) {
            plain_declare(&w->client, j->stages[stage].name, j->stages[stage].arguments);
        }
    }
    if (keeps_offset(w)) {
        stored_offset_open(&w->offset, j->world, node, j->stages[w->from].name);
    }
    w->waits_since = j->sim->now;
}

static void begin(struct job_worker *w)
{
    w->has_begun = w->client.is_open && (!keeps_offset(w) || w->offset.is_known);
    if (w->has_begun && w->from != NO_STAGE) {
        const int64_t offset = w->from == w->jobs->stream_stage ? (int64_t)w->offset.next : -1;
        plain_consume(&w->client, w->jobs->stages[w->from].name, WORKER_WINDOW, offset);
    }
}

static uint32_t job_at(const struct job_worker *w, uint32_t n)
{
    return w->from == NO_STAGE ? w->produced[n % WORKER_WINDOW] : plain_at(&w->client, n).number;
}

// The last few jobs are left for the standby.
static void produce(struct job_worker *w)
{
    struct jobs *j = w->jobs;
    const uint32_t most = w->site == PRIMARY ? JOBS_MAX - STANDBY_JOBS : JOBS_MAX;
    const bool is_needed = w->site == PRIMARY || (j->opened_ns == 0 && w->seen == 0);
    if (is_needed && j->count < most && w->seen < w->finished + WORKER_WINDOW &&
        sim_chance(j->sim, PRODUCE_ONE_IN)) {
        w->produced[w->seen++ % WORKER_WINDOW] = j->count++;
    }
}

static void pass_on(struct job_worker *w)
{
    struct jobs *j = w->jobs;
    for (; w->passed < w->seen; w->passed++) {
        const uint32_t job = job_at(w, w->passed);
        if (w->to != NO_STAGE) {
            const struct plain_message m = {.number = job, .group = job % JOB_GROUPS, .ttl_ms = JOB_TTL_MS};
            jobs_sent(j, w->site, w->to, job);
            plain_publish(&w->client, j->stages[w->to].name, m);
        }
    }
}

static void finish_confirmed(struct job_worker *w)
{
    for (; w->finished < w->passed; w->finished++) {
        if (w->to != NO_STAGE && !plain_is_confirmed(&w->client, w->finished + 1)) {
            return;
        }
        if (w->to != NO_STAGE) {
            jobs_confirmed(w->jobs, w->site, w->to, job_at(w, w->finished));
        }
        if (keeps_offset(w)) {
            stored_offset_store(&w->offset, plain_at(&w->client, w->finished).offset);
        }
        if (w->from != NO_STAGE) {
            plain_ack(&w->client, plain_at(&w->client, w->finished).tag);
        }
        w->waits_since = w->jobs->sim->now;
    }
}

static void take_answers(struct job_worker *w)
{
    struct sim *s = w->jobs->sim;
    for (; w->seen < plain_count(&w->client) && !s->is_violated; w->seen++) {
        const struct plain_delivery d = plain_at(&w->client, w->seen);
        jobs_delivered(w->jobs, w->site, w->from, &d);
    }
    finish_confirmed(w);
    if (w->has_begun && w->finished == w->passed) {
        w->waits_since = s->now;
    }
    if (w->client.has_failed || w->offset.has_failed || s->now > w->waits_since + PATIENCE_NS ||
        !is_wanted(w)) {
        hang_up(w);
    } else if (s->now >= w->heartbeat_at) {
        w->heartbeat_at = s->now + 2 * SIM_S;
        plain_heartbeat(&w->client);
    }
}

static void work(struct job_worker *w, uint64_t rest_one_in)
{
    struct sim *s = w->jobs->sim;
    if (w->client.socket) {
        take_answers(w);
    }
    if (s->now < w->rests_until || !is_wanted(w) || s->is_violated) {
        return;
    }
    if (!w->client.socket) {
        dial(w);
    } else if (!w->has_begun) {
        begin(w);
    } else if (w->from == NO_STAGE) {
        produce(w);
        pass_on(w);
    } else if (w->site == PRIMARY && sim_chance(s, rest_one_in)) {
        w->rests_until = s->now + sim_range(s, 200 * SIM_MS, 2 * SIM_S);
    } else {
        pass_on(w);
    }
}

static void on_tick(struct sim *s, void *arg, uint64_t unused)
{
    struct jobs *j = arg;
    for (int n = 0; n < WORLD_SITES * WORKERS; n++) {
        work(&j->workers[n / WORKERS][n % WORKERS], j->rest_one_in[n % WORKERS]);
    }
    sim_at(s, TICK_NS, on_tick, j, unused);
}

void jobs_workers_start(struct jobs *j)
{
    for (int n = 0; n < WORKERS; n++) {
        j->rest_one_in[n] = sim_chance(j->sim, 2) ? 15 : 300;
        for (enum world_site site = PRIMARY; site < WORLD_SITES; site++) {
            j->workers[site][n] = (struct job_worker){.jobs = j,
                                                      .site = site,
                                                      .from = n == STREAM_READER ? j->stream_stage : n - 1,
                                                      .to = n < STAGES ? n : NO_STAGE};
        }
    }
    on_tick(j->sim, j, 0);
}

void jobs_workers_free(struct jobs *j)
{
    for (int n = 0; n < WORLD_SITES * WORKERS; n++) {
        struct job_worker *w = &j->workers[n / WORKERS][n % WORKERS];
        plain_free(&w->client);
        buf_deinit(&w->offset.in);
    }
}
