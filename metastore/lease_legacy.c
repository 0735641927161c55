// SPDX-License-Identifier: Apache-2.0
// The short read lease on the metadata, which serves only clusters below the level of standing leases. Their
// older nodes answer a change as soon as it is committed.
//
// The leader grants the lease with its answer to a fence. Until it ends, nothing is committed that is not in
// this node's log (consensus/raft/lease.c). So a worker that has seen the whole log is up to date. The end of
// the log is published before an entry is acknowledged, and therefore before anybody can see its effect.
#include "metastore/metastore_internal.h"
#include "node/base/feature.h"
#include "node/base/minmax.h"

enum { RENEWAL_TIMEOUT_MS = 1000 };

// A node of an older release would vote without mentioning the lease.
bool legacy_lease_is_possible(const struct metastore *m)
{
    return m->uses_leases && feature_is_enabled(FEATURE_READ_LEASES, m->workers[0].level) &&
           !m->workers[0].knows_leases;
}

void legacy_lease_granted(struct metastore *m, uint64_t asked_at, uint64_t duration_ns)
{
    assert(asked_at <= metastore_now(m));  // So no lease reaches further ahead than its length.
    const uint64_t until = asked_at + min_u64(duration_ns, CONSENSUS_LEASE_NS);
    if (duration_ns > 0 && until > atomic_load(&m->shared_legacy_until)) {
        atomic_store(&m->shared_legacy_until, until);
    }
}

static void renewed(void *ctx, const struct meta_result *r)
{
    struct metastore *m = ctx;
    (void)r;  // Without an answer the lease runs out.
    assert(atomic_load(&m->shared_is_renewing));
    atomic_store(&m->shared_is_renewing, false);
}

bool legacy_lease_proves_current(struct metastore *m, uint32_t worker)
{
    const struct worker *w = &m->workers[worker];
    // The lease must cover the moment at which the end of the log is read, so the order matters.
    const uint64_t until = atomic_load(&m->shared_legacy_until);
    const uint64_t log_end = atomic_load(&m->shared_log_end);
    const uint64_t now = metastore_now(m);
    if (now >= until || !w->is_loaded || w->seen < log_end) {
        return false;
    }
    if (until - now < CONSENSUS_LEASE_NS / 2 && !atomic_exchange(&m->shared_is_renewing, true)) {
        struct request *r = request_create(m, worker, REQUEST_FENCE, RENEWAL_TIMEOUT_MS, renewed, m);
        r->wants_lease = true;
        request_hand_over(m, r);
    }
    return true;
}
