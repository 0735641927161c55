// SPDX-License-Identifier: Apache-2.0
// What a queue counts for in the quota of its vhost. Thread: any worker, with its own queue service.
#pragma once
#include "node/queue/queue.h"

struct queue_use {
    uint64_t messages, bytes;  // In every state. A log has only bytes.
};

// Returns false unless this worker has the queue's leader. It takes constant time.
bool queue_use_of(struct queue_service *q, const struct queue_target *t, struct queue_use *out);
// The same for the types without a driver. For node/queue only.
bool queue_replica_use(struct queue_service *q, uint64_t group, struct queue_use *out);

// Calls `each` for every deleted queue whose dead letters this worker still has to forward.
typedef void queue_use_fn(void *ctx, struct span vhost, const struct queue_use *use);
void queue_deleted_use_each(struct queue_service *q, queue_use_fn *each, void *ctx);
