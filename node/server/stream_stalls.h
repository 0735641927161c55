// SPDX-License-Identifier: Apache-2.0
// Decides from the heartbeats which nodes have a stalled disk, and tells the queue drivers.
// Thread: worker 0.
#pragma once
#include "node/base/buf.h"

struct node;

struct stream_stalls {
    struct buf nodes;  // struct node_stall
    uint64_t check_at_ns;
};

// Call it in every turn once all workers are up. It needs no timer, because heartbeats cause turns.
void stream_stalls_turn(struct node *n, uint64_t now_ns);
