// SPDX-License-Identifier: Apache-2.0
// The state of one worker's stream replicas, for monitoring. It asks nobody. Thread: the worker's.
#pragma once
#include "node/queue/stream/stream.h"

struct stream_report {
    struct span vhost, name;  // Borrowed for the call.
    bool is_leader;
    bool has_leader;   // One was chosen, and this node can reach it.
    bool is_degraded;  // A member is on a node that this one cannot reach.
    uint64_t epoch;
    uint64_t messages, bytes;  // Committed messages, and the size of this replica's files.
    uint32_t segments;
    uint32_t readers;     // On the leader, those of all replicas.
    uint64_t lag_chunks;  // On the leader, the committed chunks that the slowest member has not stored.
};

void stream_report_each(struct stream_service *s, void (*each)(void *ctx, const struct stream_report *report),
                        void *ctx);
