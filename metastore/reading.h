// SPDX-License-Identifier: Apache-2.0
// Reading payloads from this node's copy of the tree, for subscribers that do not keep them in memory.
//
// All paths of one reading are read in the same state, which is at least as new as any worker has seen.
// Thread: any worker's. The reading belongs to the store until `done` is called on that worker.
#pragma once
#include "metastore/metastore.h"
#include "node/base/exec.h"
#include "node/base/reader.h"

// It starts zeroed.
struct meta_reading {
    struct buf paths;
    struct buf payloads;  // For each path, its version (u64) and payload (str32), or 0 and an empty one.

    // These belong to the store.
    struct job job;
    struct metastore *store;
    uint32_t worker;
    void (*done)(struct meta_reading *r);
};

void meta_reading_add(struct meta_reading *r, const struct meta_path *p);
void meta_reading_deinit(struct meta_reading *r);
// `done` is never called from inside this call.
void metastore_read(struct metastore *m, uint32_t worker, struct meta_reading *r,
                    void (*done)(struct meta_reading *r));
