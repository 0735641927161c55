// SPDX-License-Identifier: Apache-2.0
// Tells every worker's queues which nodes' disks or workers have been stalled for so long that publishes
// should stop waiting for them (docs/reference/classic-queues.md). Owner thread: worker 0.
#pragma once
#include "consensus/peer/peer_net.h"

struct node;

struct stalled_nodes {
    uint32_t ids[PEER_NET_PEERS_MAX + 1];  // As the workers were last told.
    uint32_t count;
    uint64_t check_at_ns;
};

// Each turn, once the node is a member. Heartbeats and the monitor wake the worker often enough.
void stalled_nodes_turn(struct node *n, uint64_t now_ns);
