// SPDX-License-Identifier: Apache-2.0
// Jobs go through two queues. Feeders put them into "jobs" with a small fixed window, and send a job again
// only after their connection has ended. A worker publishes a result without a confirm, and then acknowledges
// the job. The collector empties "results". All of them only add reconnecting to a default client.
#pragma once
#include "tests/sim/pipelines/default_client.h"

enum {
    PIPELINE_JOBS_MAX = 2000,
    PIPELINE_APPLICATIONS_MAX = 8,
    PIPELINE_WINDOW = 4,
    PIPELINE_NODES_MAX = 16
};
enum pipeline_extra {
    // The jobs also go to a classic queue that expires them, so that its node's stop has them refused.
    PIPELINE_AUDIT = 1,
    // The results also go to the classic queue "copies", as to a second subscriber.
    PIPELINE_COPIES = 2,
};
enum pipeline_role { PIPELINE_FEEDER, PIPELINE_WORKER, PIPELINE_COLLECTOR };

struct pipeline_application {
    enum pipeline_role role;
    struct default_setup setup;
    uint32_t node;  // It tries this one next, and after a failure the one behind it.
    struct default_client client;
    uint64_t connects, rests_until;
    uint32_t stops_when_idle;  // Those that had ended when it last had no job in its buffer.
    struct {
        uint32_t job;     // 0: the place is free.
        uint64_t number;  // Of its publish on this connection, or 0.
    } window[PIPELINE_WINDOW];
};

// The owner zeroes it, and sets the fields down to `is_feeding`.
struct pipeline {
    struct world *world;
    uint32_t result_bytes;
    uint64_t tick_ns;  // In each, a feeder sends a job and a worker handles a few.
    bool may_move_classic_jobs;
    bool is_feeding;

    struct pipeline_application applications[PIPELINE_APPLICATIONS_MAX];
    uint32_t applications_count;
    uint32_t jobs;  // They are numbered from 1.
    bool is_confirmed[PIPELINE_JOBS_MAX + 1], is_done[PIPELINE_JOBS_MAX + 1];
    bool may_be_lost[PIPELINE_JOBS_MAX + 1];
    uint32_t sends[PIPELINE_JOBS_MAX + 1], runs[PIPELINE_JOBS_MAX + 1];  // By feeders, and by workers.
    uint32_t stops_before[PIPELINE_JOBS_MAX + 1];      // Those that ended before its first delivery.
    uint32_t stops_begun, stops_ended;                 // Restarts and drains.
    uint32_t stops_under_way[PIPELINE_NODES_MAX + 1];  // By node, as bits of enum world_fault.
    uint32_t jobs_node;                                // Where the queue of the jobs was last seen.
    uint32_t stopped_since_seen;                       // A bit for each node.
    bool has_ended;
};

// The request that declares both queues, with these JSON objects as their arguments. `extras` has bits of
// enum pipeline_extra.
json_t *pipeline_declaration(const char *jobs_arguments, const char *results_arguments, unsigned extras);

struct pipeline_application *pipeline_add(struct pipeline *p, enum pipeline_role role,
                                          enum default_protocol protocol, uint32_t node);
void pipeline_start(struct pipeline *p);       // Applications may still be added.
void pipeline_allow_loss(struct pipeline *p);  // The jobs that have run so far need no result.
// Whether every job that a feeder has taken up was confirmed, and its result has arrived. If not, it says
// why.
bool pipeline_is_done(const struct pipeline *p, struct buf *why);
// Returns a job that has run again more than once for each stop since its first run, or 0. A job that a
// feeder has sent twice counts as two.
uint32_t pipeline_find_repeated_job(const struct pipeline *p);
void pipeline_end(struct pipeline *p);   // Closes all clients.
void pipeline_free(struct pipeline *p);  // In its place, once the world has ended.
