// SPDX-License-Identifier: Apache-2.0
// The times in which other nodes may have been running, but were out of this node's reach.
//
// A vhost's past lengths are the sum of what each node led. A frozen node does not know that others have
// taken over its queues, so its part of those samples must be left out. Only the other nodes can tell when
// that was. Thread: worker 0.
#pragma once
#include "consensus/host/net.h"
#include <jansson.h>

enum { ABSENCES_MAX = 64, ABSENCE_ANY_NODE = 0 };

// A zeroed one is empty.
struct absences {
    struct absence {
        uint32_t node;
        uint64_t from_ns, to_ns;  // The end is UINT64_MAX while it lasts.
    } items[ABSENCES_MAX];        // In the order in which they began.
    uint32_t count;
    uint64_t forgotten_ns;  // Up to then, any node may have been absent. 0 if none has been forgotten.
};

void absences_note(struct absences *a, uint32_t node, enum node_verdict verdict, uint64_t now_ns);
// Gives an array of [node, from, to], with times in ms on a clock that reads `now_ms` at `now_ns`.
json_t *absences_json(const struct absences *a, uint64_t now_ns, int64_t now_ms);
