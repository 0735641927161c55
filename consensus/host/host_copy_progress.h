// SPDX-License-Identifier: Apache-2.0
// Tells a leader whether the copy of its group to a member still makes progress. Thread: the worker's.
#pragma once
#include "consensus/host/host.h"

// How far a copy has come. It starts zeroed.
struct copy_mark {
    uint64_t stored;      // The last index that the member has acknowledged.
    uint64_t sent_bytes;  // Of the snapshot or the large entry that follows it.
    uint32_t restarts;    // How often `sent_bytes` has gone back since `stored` last rose.
};

enum copy_progress {
    COPY_IDLE,      // It is stuck, or the node has no member, or one that votes and has caught up.
    COPY_WAITING,   // Other groups have their turn.
    COPY_ADVANCED,  // It has passed the mark, which was moved there.
};

enum copy_progress group_copy_progress(const struct group *g, uint32_t node, struct copy_mark *mark);
