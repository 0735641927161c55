// SPDX-License-Identifier: Apache-2.0
// The simulator's backlogs are too small and too short-lived to be sorted or received in parts, so most
// stores get lower thresholds.
#pragma once
#include "consensus/host/host_core.h"
#include "consensus/store/core.h"

enum sim_layout { SIM_LAYOUT_USUAL, SIM_LAYOUT_SORTS_AT_FLUSH, SIM_LAYOUT_SORTS_LATER, SIM_LAYOUTS };

// Before the workers are bound.
static inline void sim_layout_apply(struct store *store, enum sim_layout layout)
{
    enum { PARTS_A_FILE = 16, IDLE_NS = 100 * 1000 * 1000 };
    if (layout == SIM_LAYOUT_USUAL) {
        return;
    }
    store->part_bytes = store->config.wal_file_bytes / PARTS_A_FILE;
    store->sorting.idle_ns = IDLE_NS;
    store->sorting.gain_min = 1;
    if (layout == SIM_LAYOUT_SORTS_LATER) {
        store->sorting.gain_min = 0;
        store->sorting.waiting_files_max = 0;
    }
}

// Likewise, few snapshots would have a second piece, which the sender reads while the first is on its way.
// Once the faults have ended, the time limits count on the usual size.
static inline void sim_layout_set_pieces(struct host *host, uint64_t seed, bool is_calm)
{
    static const uint32_t sizes[] = {HOST_SNAPSHOT_PIECE, 2048, 1024, 512};
    host->snap_piece_bytes = sizes[is_calm ? 0 : hash_u64(seed) % (sizeof(sizes) / sizeof(sizes[0]))];
}
