// SPDX-License-Identifier: Apache-2.0
// Entries that need not survive a crash, for groups with a single replica (consensus/store/lazy.c).
//
// The engine commits what it is told is durable. A lazy entry is reported durable as soon as every entry
// before it is, so it waits for the disk only behind an ordinary entry of its own group.
#include "consensus/host/host_core.h"
#include <assert.h>

void host_lazy_commit(struct group *g)
{
    struct consensus_status st;
    g->ops->status(g->replica, &st);
    const bool is_writing = (g->flags & GROUP_WROTE) || (g->work && g->work->notes > 0);
    if (!is_writing && st.durable < st.last) {
        struct consensus_out out;
        consensus_out_reset(&out);
        g->ops->durable(g->replica, st.log_epoch, st.last, host_now(g->host), &out);
        group_execute(g, &out, span_of(NULL, 0), 0);
    }
}

// The engine's first hard state and no-op stay in memory, so it leads without waiting for the disk.
void host_lazy_start(struct group *g)
{
    assert(g->ops->traits.is_single);
    struct consensus_out out;
    const uint64_t now = host_now(g->host);
    g->ops->timeout(g->replica, now, &out);
    assert(out.has_hard_state);
    const struct hard_state hard_state = out.hard_state;
    g->log = store_glog_create_unwritten(g->host->store, g->id, hard_state);
    glog_set_replica(g->log, g->replica_id);

    g->ops->hard_state_durable(g->replica, hard_state, now, &out);
    assert(out.has_noop);
    glog_append_lazy(g->log, out.append_index, out.append_term, RECORD_NOOP, NULL, 0);
    out.has_noop = false;
    group_execute(g, &out, span_of(NULL, 0), 0);
    host_lazy_commit(g);
}
