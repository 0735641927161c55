// SPDX-License-Identifier: Apache-2.0
// A member that was started from an old copy of its data directory. Worker 0, and start-up.
//
// Such a node has forgotten votes and acknowledgements, and nothing on its own disk shows that. The other
// nodes notice: it reuses or lowers its incarnation, its count of writes has fallen (progress.h), or the
// metadata leader finds that it has lost entries. They refuse it. It then leaves a marker file and restarts,
// and lost.c has it replaced under a new identity.
#include "node/base/host_error.h"
#include "node/base/log.h"
#include "node/cluster/cluster.h"
#include "node/cluster/note.h"

void stale_refused_by(struct cluster *n, const char *name)
{
    if (identity_is_blank(&n->identity) || atomic_load_explicit(&n->shared_restart, memory_order_relaxed)) {
        return;
    }
    if (n->is_store_suspect) {
        return;  // Its disk has failed twice, so it waits for an operator. A restart would end here again.
    }
    const enum rc rc = disk_replace(n->disk, ".", STALE_FILE, span_str(name));
    if (host_error_is_temporary(rc)) {
        return;  // The next dial is refused too.
    }
    if (rc != RC_OK) {
        log_critical("cannot write %s/" STALE_FILE ": %s", n->config->data_dir, rc_text(rc));
        n->hooks.fail(n->hooks.ctx);
        return;
    }
    log_critical("node %s has seen a later state of this node, so %s is an old copy. The node restarts and "
                 "asks to be replaced. To restore the whole cluster from copies instead, stop every node and "
                 "delete the files " STALE_FILE " and " PROGRESS_FILE " on each before you start any",
                 name, n->config->data_dir);
    atomic_store_explicit(&n->shared_restart, true, memory_order_release);
    n->stop_requested();
}

void stale_refuse_regressed(struct cluster *n, const struct consensus_status *metadata)
{
    for (uint32_t i = 0; metadata->regressed > 0 && i < metadata->config->count; i++) {
        if (metadata->regressed_at >> i & 1) {
            peer_net_mark_stale(n->peers, metadata->config->members[i].node_id);
        }
    }
}
