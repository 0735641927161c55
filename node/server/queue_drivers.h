// SPDX-License-Identifier: Apache-2.0
// Wires the drivers of queue types into a node: their threads, and what each worker gives them.
#pragma once
#include "node/queue/queue_node.h"
#include "node/server/stream_stalls.h"

struct node;
struct node_worker;

struct node_drivers {
    struct executor *write;
    struct sync_pool *syncs, *reads_ahead;
    struct queue_node_drivers all;
    struct stream_stalls stalls;
};

// Main thread. Stop them after the workers and the other executors.
MUST_USE enum rc drivers_start(struct node *n,
                               void (*give_back)(void *ctx, uint32_t worker, struct job *job));
void drivers_stop(struct node *n);
// How long the disk has held up the drivers. A disk without space counts as stalled too. Any thread.
uint64_t drivers_stall_age_ns(const struct node *n);
// The same for the choice of leaders, in which files that keep failing count as a long stall.
uint64_t drivers_unusable_ns(const struct node *n);
// The worker's thread. Attach before the broker subscribes to the metadata store.
void drivers_attach(struct node_worker *w);
void drivers_turn(struct node_worker *w);
