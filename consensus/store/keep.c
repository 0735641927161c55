// SPDX-License-Identifier: Apache-2.0
// Which entries stay when a log receives a snapshot.
//
// Installing a snapshot voids all that the WAL holds of the group. So an entry can stay only once it lies in
// a segment that a checkpoint covers, and the WAL file is closed early to get it there.
//
// Either every live entry up to the agreed index stays, or none does. The received runs thus never overlap a
// committed run of the old log, which recovery could not take in part.
#include "consensus/store/catch_up.h"
#include "consensus/store/core.h"
#include "node/base/minmax.h"

enum { RESEND_SHARE = 256 };    // Less than this part of a WAL file is sent again sooner than it is flushed.
enum { FAR_BEHIND_FILES = 8 };  // With so many WAL files before it, an entry's flush is far away.
enum { FAR_BEHIND_RESEND_BYTES = 4 << 20 };

static void add_range(struct buf *to, uint64_t first, uint64_t last)
{
    const struct live_range range = {.first = first, .last = last};
    if (first <= last) {
        buf_bytes(to, &range, sizeof(range));
    }
}

// The leader's live set may include entries that only its own backup or browse still reads. Those that were
// dead in our snapshot are in no later state, so they are left out.
static void drop_known_dead(const struct snapshot *own, struct span live, struct buf *to)
{
    const struct live_range *ranges = (const struct live_range *)(const void *)live.ptr;
    if (own == NULL) {
        buf_span_bytes(to, live);
        return;
    }
    uint32_t at = 0;
    for (size_t i = 0; i < live.len / sizeof(*ranges); i++) {
        const struct live_range r = ranges[i];
        while (at < own->live_count && own->live[at].last < r.first) {
            at++;
        }
        for (uint32_t k = at; k < own->live_count && own->live[k].first <= r.last; k++) {
            add_range(to, max_u64(r.first, own->live[k].first), min_u64(r.last, own->live[k].last));
        }
        add_range(to, max_u64(r.first, own->index + 1), r.last);
    }
}

bool glog_may_keep(const struct glog *g)
{
    return !g->is_snapshot_coming;
}

void glog_keep_begin(struct glog *g, const struct glog_snapshot_info *info, struct span live, uint64_t agreed,
                     struct glog_keep *out)
{
    *out = (struct glog_keep){.epoch = g->epoch};
    assert(glog_may_keep(g));
    assert(agreed >= glog_snapshot_index(g));
    assert(agreed <= g->last);
    assert(agreed < info->index);
    struct buf ranges = {0};
    drop_known_dead(g->snapshot, live, &ranges);
    out->coming = snapshot_create(info->index, info->term, &info->config, buf_span(&ranges));
    buf_deinit(&ranges);
    out->highest = snapshot_last_live(out->coming, agreed);
    out->through = out->highest == 0 ? 0 : agreed;
    release_dead_runs(g, out->coming);
}

// The WAL file from which the next start would take the entry, or 0 if it would use a segment. UINT64_MAX:
// the entry is not written yet.
static uint64_t wal_file_of(const struct glog *g, uint64_t index)
{
    uint64_t ref = 0, position = 0;
    const struct run *run = NULL;
    const enum glog_where where = glog_find(g, index, &ref, &run);
    if (where == WHERE_CHUNK) {
        const struct piece *piece = arena_piece(&g->worker->arena, ref, &position);
        return piece == NULL ? UINT64_MAX : piece->file_seq;
    }
    if (where == WHERE_RUN && run->segment->origin > store_checkpoint_seq(g->worker->store)) {
        return run->segment->origin;
    }
    return 0;
}

static void request_flush(struct glog *g, uint64_t file_seq)
{
    struct store_worker *w = g->worker;
    wal_want_closed(w->store->wal, file_seq);
    if (w->closed_seq < file_seq && store_worker_is_durable(w)) {
        glog_write_hard_state(g, g->hard_state);  // Only a batch begins the next file.
    }
}

static bool has_all_in_segments(const struct glog *g, const struct glog_keep *keep)
{
    const uint64_t checkpoint = store_checkpoint_seq(g->worker->store);
    uint64_t found = 0;
    for (uint32_t i = 0; i < g->runs_count && g->runs[i].first <= keep->through; i++) {
        const struct run *run = &g->runs[i];
        if (run->segment->origin <= checkpoint) {
            found += snapshot_live_between(keep->coming, run->first, min_u64(run_last(run), keep->through));
        }
    }
    return found == snapshot_live_between(keep->coming, 1, keep->through);
}

// Whether the entries are sent again instead of waiting for their flush. All groups of a worker wait for the
// same flush, so if that is far away they share one allowance until it is done.
static bool chooses_resend(const struct glog *g, const struct glog_keep *keep, uint64_t file_seq)
{
    struct store_worker *w = g->worker;
    const uint64_t bytes = glog_bytes_between(g, keep->coming->live[0].first, keep->highest);
    if (bytes < w->store->config.wal_file_bytes / RESEND_SHARE) {
        return true;
    }
    if (store_is_short(w->store)) {
        // A flush waits for the reserve, for which there may be no room until the old log has gone.
        return bytes < reserve_first_bytes(w->store);
    }
    const uint64_t checkpoint = store_checkpoint_seq(w->store);
    if (min_u64(file_seq, w->closed_seq) <= checkpoint + FAR_BEHIND_FILES) {
        return false;
    }
    if (checkpoint >= w->resend_until) {
        w->resend_until = w->closed_seq;
        w->resend_left = FAR_BEHIND_RESEND_BYTES;
    }
    if (bytes > w->resend_left) {
        return false;
    }
    w->resend_left -= bytes;
    return true;
}

enum rc glog_keep_prepare(struct glog *g, struct glog_keep *keep)
{
    if (keep->through == 0) {
        return RC_OK;
    }
    if (keep->epoch != g->epoch || g->is_amnesiac) {
        return RC_STALE;
    }
    const uint64_t file_seq = wal_file_of(g, keep->highest);
    if (file_seq == 0) {
        keep->through = has_all_in_segments(g, keep) ? keep->through : 0;
        return RC_OK;
    }
    const bool is_short = store_is_short(g->worker->store);
    const bool is_cheap = !keep->is_waiting && chooses_resend(g, keep, file_seq);
    // A small backlog does not wait, but starts the flush for the thousands like it that may follow.
    if (file_seq != UINT64_MAX && !is_short && (!is_cheap || g->runs_count > 0)) {
        request_flush(g, file_seq);
    }
    if (is_cheap) {
        keep->through = 0;
        return RC_OK;
    }
    keep->is_waiting = true;
    return is_short ? RC_NO_SPACE : RC_BUSY;
}

void glog_keep_deinit(struct glog_keep *keep)
{
    if (keep->coming != NULL) {
        snapshot_free(keep->coming);
    }
    *keep = (struct glog_keep){0};
}
