// SPDX-License-Identifier: Apache-2.0
// Raft's code for an engine that differs from it in its quorum. Such an engine has its own name, traits,
// quorum and `create`, and fills in the rest of its struct consensus_ops with RAFT_FUNCTIONS(RAFT_FILL_IN).
//
// Members change one at a time. That is safe if each of the quorum's two numbers is at least a majority.
#pragma once
#include "consensus/consensus.h"

struct replica *raft_create_with(const struct replica_start *start, const struct quorum *quorum);

// Each line has a member of struct consensus_ops and Raft's function for it.
// clang-format off
#define RAFT_FUNCTIONS(X) \
    X(destroy, raft_destroy) \
    X(propose, raft_propose) \
    X(step, raft_step) \
    X(config_appended, raft_config_appended) \
    X(durable, raft_durable) \
    X(hard_state_durable, raft_hard_state_durable) \
    X(applied, raft_applied) \
    X(deadline, raft_deadline) \
    X(timeout, raft_timeout) \
    X(node_alive, raft_node_alive) \
    X(link_reset, raft_link_reset) \
    X(link_moves, raft_link_moves) \
    X(replica_unknown, raft_replica_unknown) \
    X(snapshot_ended, raft_snapshot_ended) \
    X(next_send, raft_next_send) \
    X(sent, raft_sent) \
    X(read_barrier, raft_op_read_barrier) \
    X(ask_lease, raft_lease_ask) \
    X(lease_left, raft_lease_left) \
    X(transfer, raft_op_transfer) \
    X(change_members, raft_op_change_members) \
    X(snapshot_started, raft_snapshot_started) \
    X(snapshot_taken, raft_snapshot_taken) \
    X(snapshot_installed, raft_snapshot_installed) \
    X(stored_by, raft_stored_by) \
    X(step_down, raft_op_step_down) \
    X(status, raft_status) \
    X(term_at, raft_term_at) \
    X(check, raft_check) \
    X(lost_memory, raft_op_lost_memory)
// clang-format on

#define RAFT_FILL_IN(member, function) .member = (function),
#define RAFT_DECLARE(member, function) extern __typeof__ (*((struct consensus_ops *)NULL)->member)(function);
RAFT_FUNCTIONS(RAFT_DECLARE)
