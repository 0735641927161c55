// SPDX-License-Identifier: Apache-2.0
// Finding out when a queue has applied the publishes that all sessions of this worker have handed in so far.
// It does not look at queues with a driver. Thread: the worker's.
#pragma once
#include "node/base/map.h"
#include "node/queue/queue.h"

struct queue_flush {
    uint64_t group;
    struct map last_seqs;  // The address of a session -> its last publish, as a number in the pointer.
};

void queue_flush_init(struct queue_flush *f, struct queue_service *q, uint64_t group);
bool queue_flush_is_done(const struct queue_flush *f, struct queue_service *q);
void queue_flush_deinit(struct queue_flush *f);
