// SPDX-License-Identifier: Apache-2.0
// How long the last batches took, and whether it pays to overlap their syncs. It does on a disk that is far
// away, such as a cloud volume. On a fast disk, or one that is slow because it is busy, it only adds work.
#pragma once
#include <stdint.h>

enum {
    OVERLAP_SYNC_MIN_NS = 1000000,  // Overlapping shorter syncs costs more CPU time than it saves waiting.
    TRANSFER_NS_PER_BYTE = 2,       // This much of a batch's time goes to its bytes, which no overlap saves.
    QUICK_BATCHES_MAX = 1,          // Of the last 16. More show that the disk is busy rather than far away.
};

struct sync_times {
    uint64_t mean_ns;  // Over the last eight batches or so.
    uint16_t quick;    // A bit for each recent batch: it took less than OVERLAP_SYNC_MIN_NS beside its bytes.
};

static inline void sync_times_add(struct sync_times *t, uint64_t took_ns, uint64_t bytes)
{
    t->mean_ns = t->mean_ns - t->mean_ns / 8 + took_ns / 8;
    t->quick = (uint16_t)(t->quick << 1 | (took_ns < OVERLAP_SYNC_MIN_NS + bytes * TRANSFER_NS_PER_BYTE));
}

static inline bool sync_times_favour_overlap(const struct sync_times *t)
{
    return t->mean_ns >= OVERLAP_SYNC_MIN_NS && __builtin_popcount(t->quick) <= QUICK_BATCHES_MAX;
}
