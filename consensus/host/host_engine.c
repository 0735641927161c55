// SPDX-License-Identifier: Apache-2.0
// Changing the engine of a running group (docs/reference/consensus-engines.md).
//
// All engines under the host use the same log, so nothing is written or copied. The new engine is created
// from the status of the old one and goes on leading in the same term. That is safe because a group with one
// member can have no other leader. Proposals that are on their way to the disk stay valid, and the state
// machine notices nothing.
#include "consensus/host/host_core.h"
#include "node/base/rare.h"

// The terms of the entries behind the snapshot, as struct term_run. Terms never fall, so each run is found by
// bisection.
static void list_runs(const struct group *g, const struct consensus_status *st, struct buf *runs)
{
    for (uint64_t first = st->first; first <= st->last;) {
        const struct term_run run = {.first = first, .term = g->ops->term_at(g->replica, first)};
        buf_bytes(runs, &run, sizeof(run));
        for (uint64_t beyond = st->last + 1; first < beyond;) {
            const uint64_t middle = first + (beyond - first) / 2;
            if (g->ops->term_at(g->replica, middle) == run.term) {
                first = middle + 1;
            } else {
                beyond = middle;
            }
        }
    }
}

enum rc group_change_engine(struct group *g, const char *engine)
{
    const struct consensus_ops *ops = consensus_engine(engine);
    if (ops == NULL || !ops->traits.takes_over) {
        return RC_UNSUPPORTED;
    }
    struct consensus_status st;
    group_status(g, &st);
    if (group_is_gone(g) || !st.is_ready) {
        return RC_NOT_LEADER;
    }
    if (st.config->count > 1 || st.config->index > st.applied || group_has_reads(g)) {
        return RC_BUSY;
    }
    struct buf runs = {0};
    list_runs(g, &st, &runs);
    struct replica_start start = {
        .group = g->id,
        .replica_id = g->replica_id,
        .node_id = g->host->config.node_id,
        .hard_state = {.term = st.term, .vote = g->replica_id},
        .snapshot_index = st.snapshot,
        .snapshot_term = g->ops->term_at(g->replica, st.snapshot),
        .last = st.last,
        .commit = st.commit,
        .runs = (const struct term_run *)(const void *)runs.ptr,
        .runs_count = (uint32_t)(runs.len / sizeof(struct term_run)),
        .rng_seed = rng_next(&g->host->rng),
        .now_ns = host_now(g->host),
        .predecessor = &st,
    };
    config_copy(&start.config, st.config);
    struct replica *successor = ops->create(&start);
    buf_deinit(&runs);
    RARE_BRANCH(engine_is_changed);
    g->ops->destroy(g->replica);
    g->ops = ops;
    g->replica = successor;
    group_timer_update(g);
    return RC_OK;
}
