// SPDX-License-Identifier: Apache-2.0
// Wires the stream service into a node: its two threads, and one service per worker.
#pragma once
#include "node/queue/stream/stream_driver.h"
#include "node/server/stream_stalls.h"

struct node;
struct node_worker;

struct node_streams {
    struct executor *write, *sync;
    uint64_t generation;  // See chunk_boot.h.
    uint64_t used;        // See chunk_used.h.
    struct stream_stalls stalls;
};

// Owner thread: the worker.
struct worker_streams {
    struct stream_driver driver;
    struct host_watcher watcher;
    _Atomic(struct stream_service *) shared_service;  // For the other workers (release, acquire).
    _Atomic uint64_t shared_no_space_at_ns;           // For the disk alarm (relaxed).
};

// Main thread. Stop it after the workers and the other executors.
MUST_USE enum rc streams_start(struct node *n,
                               void (*give_back)(void *ctx, uint32_t worker, struct job *job));
void streams_stop(struct node *n);
// How long the disk has held up this node's streams. A disk without space counts as stalled too. Any thread.
uint64_t streams_stall_age_ns(const struct node *n);
// The worker's thread. Attach before the broker subscribes to the metadata store.
void streams_attach(struct node_worker *w);
void streams_turn(struct node_worker *w);
uint64_t streams_next(const struct node_worker *w);
