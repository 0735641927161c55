// SPDX-License-Identifier: Apache-2.0
// Standing leases, with which a node answers from its own copy of the metadata (decision 43).
//
// Each node reports to the leader what all its workers have seen, with a stamp from its own clock. Four times
// a second the leader passes a read barrier, and grants each node a lease that counts from a stamp which it
// had before that barrier. The node uses the grant once its workers have seen the leader's commit index.
//
// A change is *visible* when no node can use a lease without having it, and only then is it answered. The
// leader announces that when every holder has reported the change. It is also true in any case LEASE_WAIT_NS
// after the commit, because a lease with a later stamp includes the change. Commits never wait for a lease.
// The leader also waits until a majority knows of the commit, on which survey.c relies.
//
// Thread: worker 0.
#pragma once
#include "consensus/consensus.h"
#include "node/base/units.h"
#include "proto/cluster_meta.pb-c.h"

struct metastore;

// A lease is up to two rounds old when its leader falls silent, and the rest outlasts the election. Whoever
// waits for its end waits a quarter longer, which covers clocks that run at different speeds.
#define LEASE_NS (METASTORE_LEASE_MS * NS_PER_MS)
#define LEASE_WAIT_NS (LEASE_NS + LEASE_NS / 4)
#define LEASE_ROUND_NS (250 * NS_PER_MS)

// The members that a node does not hear.
struct absent_nodes {
    uint32_t count;
    uint32_t ids[LIMIT_MEMBERS];
};

// ---- lease_holder.c: every node ----

struct lease_holder {
    uint64_t stamp;           // Of the latest report. It is a monotonic time, and rises with each report.
    uint64_t returned_stamp;  // No grant with a stamp up to this is used any more.
    uint64_t pending_stamp,
        pending_index;               // A grant whose index a worker has yet to see. The stamp is 0 if none.
    uint64_t waiting_until;          // Until then, the leader is asked to announce visible changes at once.
    uint64_t timed_index, timed_at;  // What worker 0 had seen at that time. The others are timed with it.
    bool is_report_due;
    struct {
        uint64_t term, seen, commit;
        uint32_t leader_node;
        bool is_waiting;
        struct absent_nodes absent;
    } reported;
    struct list answers;   // request.link: they wait until their `wait_index` is visible.
    uint64_t answers_due;  // When that list is looked at next.
};

uint64_t lease_turn(struct metastore *m, const struct consensus_status *status, uint64_t now);
void lease_take_notice(struct metastore *m, const Cluster__LeaseNotice *notice);
void lease_await_visible(void *request);

// ---- lease_leader.c ----

// What the leader knows of a member, which may be itself. Stamps are by that member's clock, and times by
// ours.
struct lease_member {
    uint32_t node_id;
    bool is_voter;
    // From its latest report. `stamp` is 0 before the first in this term.
    uint64_t session, stamp, seen, commit, heard_at;
    bool is_waiting;
    struct absent_nodes absent;

    uint64_t round_stamp, round_heard_at;  // What the round under way can grant. The stamp is 0 if nothing.
    uint64_t granted_stamp;                // It has no lease with a later stamp.
    uint64_t until;                        // It may use a lease until then.
    uint64_t told_visible;
    uint64_t report_due_at;  // When it has missed a round, or 0 if it has answered the last.

    uint64_t timed_index, timed_at;  // An entry that it has not seen, or 0, and when that was appended.
    uint64_t late_at;                // When it is late with that entry; 0 until a majority has seen it.
    uint64_t barred_until, bar_ns;   // It gets no lease until then; and for how long it must keep up.
};

enum lease_round { LEASE_ROUND_NONE, LEASE_ROUND_ASKED, LEASE_ROUND_PROVEN };

struct lease_leader {
    uint64_t term;  // 0 unless this node leads.
    uint64_t config_index;
    uint32_t members_count;
    struct lease_member members[LIMIT_MEMBERS];
    enum lease_round round;
    uint64_t round_at;  // When the next one begins.
    uint64_t visible;
    uint64_t due;  // What its last turn has returned.
};

uint64_t lease_leader_turn(struct metastore *m, const struct consensus_status *status, uint64_t now);
void lease_take_report(struct metastore *m, uint32_t node, const Cluster__LeaseReport *report);
