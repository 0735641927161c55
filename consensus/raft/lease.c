// SPDX-License-Identifier: Apache-2.0
// Read leases, with which a leader knows for a short time that it misses no commit
// (docs/internals/replication.md).
//
// A leader has a lease once a majority has answered a round that asked for one. Each voter remembers how long
// that lease can last, and says so with its vote. Any later leader has the vote of one of them, and commits
// nothing until that time is over. So elections and transfers go ahead as usual, and only the first commit of
// the new term waits.
//
// Leases exist only on demand. A group that nobody reads this way has none, and never waits for one.
#include "consensus/raft/state.h"
#include "node/base/mem.h"
#include "node/base/rare.h"
#include <stdlib.h>

enum { MARGIN_NS = CONSENSUS_LEASE_WAIT_NS - CONSENSUS_LEASE_NS };

static struct lease *lease_of(struct lead *lead)
{
    if (!lead->lease) {
        lead->lease = mem_zalloc(sizeof(*lead->lease));
    }
    return lead->lease;
}

// Each lease ends before the time that this replica reports with a vote.
static void check_invariants(struct replica *r)
{
    const struct lead *lead = r->lead;
    const struct lease *lease = lead->lease;
    assert(r->role == ROLE_LEADER);
    assert(lease->round <= lead->round);
    assert(lease->round == 0 || lease->asked_at + CONSENSUS_LEASE_WAIT_NS <= r->lease_wait_until);
    assert(lease->until == 0 || lease->until + MARGIN_NS <= r->lease_wait_until);
    assert(lease->hold_until <= r->lease_wait_until);
    assert(lease->wake_at <= r->lease_wait_until);
}

void raft_lease_note(struct replica *r, uint64_t wait_ns, uint64_t now_ns)
{
    if (wait_ns > 0) {
        r->lease_wait_until =
            max_u64(r->lease_wait_until, now_ns + min_u64(wait_ns, CONSENSUS_LEASE_WAIT_NS));
    }
}

uint32_t raft_lease_wait_ns(const struct replica *r, uint64_t now_ns)
{
    return r->lease_wait_until > now_ns ? (uint32_t)(r->lease_wait_until - now_ns) : 0;
}

void raft_lease_ask(struct replica *r, uint64_t now_ns)
{
    if (r->role != ROLE_LEADER) {
        return;
    }
    struct lease *lease = lease_of(r->lead);
    if (lease->round != 0 && now_ns < lease->asked_at + CONSENSUS_LEASE_NS) {
        return;
    }
    lease->round = raft_fresh_round(r->lead);
    lease->asked_at = now_ns;
    raft_lease_note(r, CONSENSUS_LEASE_WAIT_NS, now_ns);
}

void raft_lease_step(struct replica *r)
{
    struct lead *lead = r->lead;
    struct lease *lease = lead->lease;
    if (!lease) {
        return;
    }
    if (lease->round != 0 && lease->round <= raft_confirmed_round(r)) {
        lease->round = 0;
        lease->until = lease->asked_at + CONSENSUS_LEASE_NS;
    }
    check_invariants(r);
    if (lease->wake_at == 0 && lead->now >= r->lease_wait_until) {
        free(lease);
        lead->lease = NULL;
    }
}

uint64_t raft_lease_left(struct replica *r, uint64_t now_ns)
{
    struct lease *lease = r->role == ROLE_LEADER ? r->lead->lease : NULL;
    if (!lease || now_ns >= lease->until || r->commit < r->lead->term_first || r->commit < r->config->index) {
        return 0;
    }
    check_invariants(r);
    return lease->until - now_ns;
}

void raft_lease_wait_out(struct replica *r, uint64_t now_ns)
{
    if (r->lead->lease || now_ns < r->lease_wait_until) {
        *lease_of(r->lead) = (struct lease){.hold_until = r->lease_wait_until};
    }
}

uint64_t raft_lease_limit(struct replica *r, uint64_t index)
{
    struct lead *lead = r->lead;
    struct lease *lease = lead->lease;
    if (!lease) {
        return index;
    }
    lease->wake_at = 0;
    if (index > r->commit && lead->now < lease->hold_until) {
        RARE_BRANCH(commit_waits_for_an_earlier_lease);
        lease->wake_at = lease->hold_until;
        return r->commit;
    }
    return index;
}
