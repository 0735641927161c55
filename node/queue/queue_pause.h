// SPDX-License-Identifier: Apache-2.0
// Pausing and resuming a quorum or classic queue (docs/reference/pause-and-rate.md).
// Thread: the worker that owns the queue's group, on the node that leads it.
#pragma once
#include "node/queue/queue.h"

// Durations. The values are stored in logs.
#define QUEUE_RESUME UINT64_C(0)
#define QUEUE_PAUSE_MAX_MS UINT64_C(315360000000)  // Ten years.
#define QUEUE_PAUSE_UNTIL_RESUMED UINT64_MAX

struct queue_pausing {
    uint64_t group;
    uint64_t duration_ms;
    // The rest begins zeroed.
    uint64_t term, index;  // Of the command, once it has been proposed.
    bool was_paused;       // Before that.
    bool may_expire;       // Some of the queue's messages may have a TTL.
};

// Proposes the command, or looks whether it has been applied. Nothing is kept between two calls.
// RC_OK: it is durable and applied. RC_PENDING: call again. RC_NOT_LEADER: a command that was proposed may
// still take effect. RC_BUSY: the queue is about to be deleted.
MUST_USE enum rc queue_pause_step(struct queue_service *q, struct queue_pausing *p);
