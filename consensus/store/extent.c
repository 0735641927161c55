// SPDX-License-Identifier: Apache-2.0
// How large a log's entries are and in which files they lie, as far as that is known without reading.
#include "consensus/store/catch_up.h"
#include "consensus/store/core.h"
#include "node/base/minmax.h"

enum {
    EXTENT_RUNS_MAX = 64,
    PREFETCH_SHARE = 8,    // A file is read whole if this part of it is wanted.
    THIN_SHARE = 4096,     // All transfers of a worker that each want this part would not reach that.
    SWEEP_LEAD_MAX = 2,    // A worker may be so many files ahead of another,
    SWEEP_APART_MIN = 16,  // unless they are this far apart: then the other has begun a pass of its own.
};

static uint64_t entries_between(const struct glog *g, uint64_t first, uint64_t last)
{
    const uint64_t dense_first = max_u64(first, glog_first(g));
    const uint64_t live = g->snapshot == NULL ? 0 : snapshot_live_between(g->snapshot, first, last);
    return last >= dense_first ? live + last - dense_first + 1 : live;
}

// The window does not know the sizes of its entries, so they count as the average of others.
static uint64_t window_entry_bytes(const struct glog *g)
{
    uint64_t entries = 0;
    const uint64_t stored = glog_bytes_in_segments(g, &entries);
    const uint64_t dense = g->last - glog_snapshot_index(g);
    const uint64_t of_runs = entries == 0 ? 0 : stored / entries;
    const uint64_t of_dense = dense == 0 ? 0 : g->bytes_since / dense;
    return max_u64(RECORD_HEADER_BYTES, max_u64(of_runs, of_dense));
}

uint64_t glog_bytes_between(const struct glog *g, uint64_t first, uint64_t last)
{
    last = min_u64(last, g->last);
    uint64_t bytes = 0;
    for (uint32_t i = glog_runs_find(g, first); i < g->runs_count && first <= last; i++) {
        const struct run *run = &g->runs[i];
        if (run->first > last) {
            break;
        }
        if (run->first >= first && run_last(run) <= last) {
            bytes += run_live_bytes(run);
        } else {
            const uint64_t each = (uint64_t)run->bytes * 8 / run->count;
            bytes += each * entries_between(g, max_u64(first, run->first), min_u64(last, run_last(run)));
        }
        first = run_last(run) + 1;
    }
    return first > last ? bytes : bytes + entries_between(g, first, last) * window_entry_bytes(g);
}

uint64_t glog_snapshot_bytes_from(const struct glog *g, uint64_t position)
{
    const struct snapshot *s = g->snapshot;
    if (s == NULL) {
        return 0;
    }
    if (position & SNAPSHOT_POSITION_CHUNKS) {
        return s->bytes - min_u64(s->bytes, position & ~SNAPSHOT_POSITION_CHUNKS);
    }
    return s->bytes + glog_bytes_between(g, position, s->index);
}

static uint64_t wal_file_of(const struct run *run)
{
    return run->base == RUN_BASE_IN_PLACE ? run->segment->origin : 0;
}

struct glog_extent glog_snapshot_extent(const struct glog *g, uint64_t position)
{
    const struct snapshot *s = g->snapshot;
    struct glog_extent extent = {0};
    if (s == NULL || snapshot_last_live(s, s->index) < max_u64(position, 1)) {
        return extent;
    }
    const uint32_t first =
        glog_runs_find(g, max_u64(position, s->live[snapshot_live_find(s, position)].first));
    if (first == g->runs_count) {
        return extent;
    }
    const uint64_t file = wal_file_of(&g->runs[first]);
    const uint32_t end = min_u32(g->runs_count, first + EXTENT_RUNS_MAX);
    for (uint32_t i = first; i < end && wal_file_of(&g->runs[i]) == file; i++) {
        extent.through = run_last(&g->runs[i]);
        extent.bytes += run_live_bytes(&g->runs[i]);
    }
    // Where most of a file is one group's, read-ahead does as well.
    if (extent.bytes < g->runs[first].segment->wal_bytes / 2) {
        extent.shared_file = file;
    }
    return extent;
}

bool glog_is_thinly_spread(const struct glog *g, uint64_t first)
{
    const uint64_t runs = g->runs_count - glog_runs_find(g, first);
    return glog_bytes_between(g, first, glog_snapshot_index(g)) <
           runs * (g->worker->store->config.wal_file_bytes / THIN_SHARE);
}

bool store_is_worth_prefetching(const struct store *s, uint64_t bytes)
{
    uint32_t sweeping = 0;
    for (uint32_t i = 0; i < s->config.workers; i++) {
        sweeping += atomic_load_explicit(&s->workers[i].shared_sweep_file, memory_order_relaxed) != 0;
    }
    return bytes * sweeping >= s->config.wal_file_bytes / PREFETCH_SHARE;
}

bool store_worker_sweep_to(struct store_worker *w, uint64_t file)
{
    atomic_store_explicit(&w->shared_sweep_file, file, memory_order_relaxed);
    for (uint32_t i = 0; i < w->store->config.workers; i++) {
        const uint64_t other =
            atomic_load_explicit(&w->store->workers[i].shared_sweep_file, memory_order_relaxed);
        if (other != 0 && file > other + SWEEP_LEAD_MAX && file < other + SWEEP_APART_MIN) {
            return true;
        }
    }
    return false;
}
