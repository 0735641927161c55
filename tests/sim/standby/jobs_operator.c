// SPDX-License-Identifier: Apache-2.0
// The operator repeats the command of each step, on any node of its site, until the answer lets it go on.
#include "node/base/minmax.h"
#include "tests/sim/standby/jobs.h"
#include <stdlib.h>

#define AGAIN_NS (250 * SIM_MS)
#define IDLE_NS (30 * SIM_S)

enum { STATE_COLUMN, INCOMPLETE_COLUMN, RECOVERY_POINT_COLUMN, ERROR_COLUMN };

bool jobs_answer_is_ok(const json_t *answer)
{
    return answer && json_integer_value(json_object_get(answer, "exit")) == 0;
}

// ---- requests ----

static json_t *shovel_request(const struct jobs *j)
{
    char value[300];
    snprintf(value, sizeof(value),
             "{\"src-uri\": \"amqp://\", \"dest-uri\": \"amqp://\", \"src-queue\": \"%s\", \"dest-queue\": "
             "\"%s\", "
             "\"src-consumer-args\": {\"x-stream-offset\": \"first\"}, \"reconnect-delay\": 1}",
             j->stages[j->stream_stage].name, j->stages[j->stream_stage + 1].name);
    return world_request("set_parameter", "shovel", "jobs", value, NULL);
}

static json_t *start_request(const struct jobs *j)
{
    struct buf uris = {0};
    world_site_uris(j->world, PRIMARY, "guest", "/", &uris);
    json_t *request = world_request("start_standby", (const char *)uris.ptr,
                                    sim_chance(j->sim, 2) ? "--interval=0.3" : NULL, NULL);
    buf_deinit(&uris);
    return request;
}

static json_t *request_of(const struct jobs *j)
{
    switch (j->step) {
    case STEP_DECLARE:
    case STEP_COUNT_PRIMARY:
    case STEP_COUNT_STANDBY:
        return world_request("list_queues", "name", "messages", NULL);
    case STEP_SHOVEL:
        return shovel_request(j);
    case STEP_START:
        return start_request(j);
    case STEP_PROMOTE:
        return world_request("promote_standby", j->ending == ENDING_FORCED ? "--force" : NULL,
                             j->accepts_incomplete ? "--accept-incomplete" : NULL, NULL);
    case STEP_RECOVER:
        return world_request("recover_standby", NULL);
    case STEP_END_SHOVEL:
        return world_request("clear_parameter", "shovel", "jobs", NULL);
    default:
        return world_request("standby_status", "state", "incomplete", "recovery_point_ms", "last_error",
                             NULL);
    }
}

static enum world_site site_of(enum jobs_step step)
{
    return step < STEP_START || step == STEP_COUNT_PRIMARY || step == STEP_AWAIT_HANDOVER ? PRIMARY : STANDBY;
}

// ---- answers ----

static const json_t *cell(const json_t *answer, size_t row, size_t column)
{
    return json_array_get(json_array_get(json_object_get(answer, "rows"), row), column);
}

static bool is_text(const json_t *value, const char *text)
{
    return json_is_string(value) && strcmp(json_string_value(value), text) == 0;
}

static bool has_state(const json_t *answer, const char *state)
{
    return is_text(cell(answer, 0, STATE_COLUMN), state);
}

static void check_status(struct jobs *j, const json_t *answer)
{
    if (has_state(answer, "diverged")) {
        sim_violation(j->sim, "the standby has diverged, though the primary has lost nothing: %s",
                      j->last_answer);
    }
}

// A queue that is absent counts as -1.
static void read_counts(const struct jobs *j, const json_t *answer, json_int_t counts[STAGES])
{
    for (int stage = 0; stage < STAGES; stage++) {
        counts[stage] = -1;
        for (size_t row = 0; cell(answer, row, 0); row++) {
            if (is_text(cell(answer, row, 0), j->stages[stage].name)) {
                counts[stage] = json_integer_value(cell(answer, row, 1));
            }
        }
    }
}

static bool has_counts_of_primary(const struct jobs *j, const json_t *answer)
{
    json_int_t counts[STAGES];
    read_counts(j, answer, counts);
    return memcmp(counts, j->counts, sizeof(counts)) == 0;
}

// The standby's clock is the true one.
static void read_recovery_point(struct jobs *j, const json_t *answer)
{
    const int64_t age_ms =
        clock_wall_ms(&j->sim->clock) - json_integer_value(cell(answer, 0, RECOVERY_POINT_COLUMN));
    if (age_ms < 0 || (uint64_t)age_ms > j->sim->now / SIM_MS) {
        sim_violation(j->sim, "the recovery point lies outside the run: %s", j->last_answer);
        return;
    }
    j->recovery_ns = j->sim->now - (uint64_t)(age_ms + 1) * SIM_MS;
    sim_log(j->sim, "operator: the recovery point is at %.3f s", (double)j->recovery_ns / SIM_S);
}

static bool has_standby_lacked_node_lately(const struct jobs *j)
{
    const uint32_t absences =
        WORLD_KILL | WORLD_POWER_CUT | WORLD_RESTART | WORLD_PAUSE | WORLD_CUT_OFF | WORLD_BROKEN_LINK;
    for (uint32_t node = 1; node <= world_nodes_count(j->world); node++) {
        const uint64_t fault_ns = world_last_fault_ns(j->world, absences, node);
        if (world_site_of(j->world, node) == WORLD_SECOND_SITE && fault_ns != 0 &&
            j->sim->now < fault_ns + SIM_S) {
            return true;
        }
    }
    return false;
}

// A queue that was declared again voids the promise. While a node is down the operator waits instead, and the
// promise must hold again afterwards. A node without a majority may show an old state.
static void note_if_incomplete(struct jobs *j, const json_t *answer)
{
    if (!json_is_true(cell(answer, 0, INCOMPLETE_COLUMN))) {
        return;
    }
    const char *error = json_string_value(cell(answer, 0, ERROR_COLUMN));
    j->has_lacked_node |= strstr(error, "node that is down") || strstr(error, "follow without it");
    // The status has room for one error, so one of the primary can hide that the standby lacks a node too.
    const bool may_lack_node = strstr(error, "on the primary") && has_standby_lacked_node_lately(j);
    if (!j->has_deleted && !j->has_lacked_node && !may_lack_node &&
        world_unproven_passes(j->world, j->asked_node) == 0) {
        sim_violation(j->sim, "the standby is incomplete without a reason: %s", j->last_answer);
    }
    j->accepts_incomplete = j->has_deleted && j->ending == ENDING_FORCED;
}

// A standby that has long been idle without a fault will finish no more.
static bool are_finished(const struct jobs *j)
{
    struct buf why = {0};
    const bool is_finished = jobs_are_finished(j, &why);
    const uint64_t fault_ns = world_last_fault_ns(j->world, WORLD_ALL_FAULTS, 0);
    if (!is_finished && j->opened_ns != 0 && j->sim->now > max_u64(j->active_ns, fault_ns) + IDLE_NS) {
        sim_violation(j->sim, "%.*s", (int)why.len, why.ptr);
    }
    buf_deinit(&why);
    return is_finished;
}

static enum jobs_step step_after(struct jobs *j, const json_t *answer)
{
    switch (j->step) {
    case STEP_DECLARE:
        return j->step + (cell(answer, STAGES - 1, 0) != NULL);
    case STEP_AWAIT_COPY:
        check_status(j, answer);
        return j->step + has_state(answer, "following");
    case STEP_FOLLOW:
        check_status(j, answer);
        return j->step;
    case STEP_COUNT_PRIMARY:
        read_counts(j, answer, j->counts);
        return STEP_COUNT_STANDBY;
    case STEP_COUNT_STANDBY:
        return has_counts_of_primary(j, answer) ? STEP_PROMOTE : STEP_COUNT_PRIMARY;
    case STEP_PROMOTE:
        return STEP_READ_RECOVERY_POINT;
    case STEP_ASK_IF_INCOMPLETE:
        check_status(j, answer);
        note_if_incomplete(j, answer);
        return STEP_PROMOTE;
    case STEP_READ_RECOVERY_POINT:
        if (!has_state(answer, "promoted")) {
            return j->step;
        }
        read_recovery_point(j, answer);
        return STEP_AWAIT_HANDOVER;
    case STEP_AWAIT_HANDOVER:
        if (!has_state(answer, "handed_over")) {
            return j->step;
        }
        j->recovers = j->ending == ENDING_FORCED && sim_chance(j->sim, 2);
        return j->recovers ? STEP_RECOVER : STEP_FINISH_JOBS;
    case STEP_RECOVER:
        world_count(j->world, "recoveries", 1);
        j->active_ns = j->sim->now;
        return STEP_FINISH_JOBS;
    case STEP_FINISH_JOBS:
        return j->step +
               (world_is_calm(j->world) && j->sim->now > j->active_ns + 2 * SIM_S && are_finished(j));
    default:
        return j->step + 1;
    }
}

// ---- steps ----

static void take_step(struct sim *s, void *arg, uint64_t unused);

static void on_answer(void *ctx, const json_t *answer)
{
    struct jobs *j = ctx;
    const enum jobs_step step = j->step;
    if (answer) {
        const json_t *rows = json_object_get(answer, "rows");
        char *text = json_dumps(rows ? rows : answer, JSON_COMPACT);
        snprintf(j->last_answer, sizeof(j->last_answer), "%s", text);
        free(text);
    }
    if (jobs_answer_is_ok(answer)) {
        j->step = step_after(j, answer);
    } else if (step == STEP_PROMOTE) {
        j->step = STEP_ASK_IF_INCOMPLETE;
    }
    if (step == STEP_AWAIT_COPY && j->step == STEP_FOLLOW) {
        jobs_begin_faults(j);
    }
    sim_at(j->sim, j->step > step ? 0 : AGAIN_NS, take_step, j, 0);
}

// An operator would not wait for a node that is frozen.
static uint32_t choose_node(const struct jobs *j)
{
    uint32_t node = world_any_node_of(j->world, site_of(j->step));
    for (int tries = 0; tries < 8 && world_node_faults(j->world, node) != 0; tries++) {
        node = world_any_node_of(j->world, site_of(j->step));
    }
    return node;
}

static void take_step(struct sim *s, void *arg, uint64_t unused)
{
    struct jobs *j = arg;
    (void)unused;
    if (j->step == STEP_FOLLOW && j->ending != ENDING_AT_REST && s->now >= j->promote_at) {
        j->step = STEP_PROMOTE;
    } else if (j->step == STEP_FOLLOW && world_is_calm(j->world)) {
        j->step = STEP_COUNT_PRIMARY;
    } else if ((j->step == STEP_SHOVEL || j->step == STEP_END_SHOVEL) && !j->has_shovel) {
        j->step++;
    }
    if (j->step != STEP_DONE) {
        j->asked_node = choose_node(j);
        world_command(j->world, j->asked_node, request_of(j), on_answer, j);
    }
}

void jobs_operator_start(struct jobs *j)
{
    take_step(j->sim, j, 0);
}
