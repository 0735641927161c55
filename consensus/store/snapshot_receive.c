// SPDX-License-Identifier: Apache-2.0
// Receiving a snapshot.
//
// Its records are written as they come into a segment under construction. The last piece checks that nothing
// is missing and seals the segment. Only then is the log replaced (P11), through glog_cut like any other cut
// (P12).
//
// The segment is synced in slices, so that a sync of the WAL never waits behind much of it. Entries
// beyond the size of a WAL file go into further segments (parts.c).
#include "consensus/store/catch_up.h"
#include "consensus/store/parts.h"
#include "node/base/minmax.h"
#include "node/base/rare.h"

enum {
    OPEN_RECEIVES_MAX = 8,           // With more transfers than this, each closes its file between pieces,
    SUSPENDED_BYTES_MAX = 64 << 10,  // and holds less than this in memory.
};

// One transfer into one group. Owner: the worker for `is_dropped`, the cold thread for the rest until the
// last piece.
struct receive {
    struct plan plan;
    struct job drop;
    struct store_worker *worker;
    uint64_t group;
    uint64_t index;
    uint64_t term;
    bool is_dropped;
    struct segment_writer writer;
    struct parts parts;
    uint64_t parts_above;  // Entries up to this index may overlap committed runs, and stay out of parts.
    uint64_t next_part;    // The next of the segment numbers that were set aside for this piece.
    enum rc failure;       // Of an earlier piece.
    uint64_t synced;       // Bytes of the file that is being written.
    uint64_t kept;         // As glog_keep.through.
    struct buf live;       // If `kept` is not 0, the live set that replaces the header's.
    uint64_t last_entry;   // Highest live entry so far.
    uint64_t entries;
    uint32_t next_chunk;
    uint64_t state_bytes;
    bool has_header;
    struct buf header_bytes;
    struct snapshot_header header;
    uint64_t position;  // Of chunk 0.
    uint64_t bytes;
    uint64_t segment_seq;
    uint64_t segment_bytes;
};

static void receive_free(struct store_worker *w, struct plan *p)
{
    (void)w;
    struct receive *r = container_of(p, struct receive, plan);
    segment_writer_deinit(&r->writer);
    parts_deinit(&r->parts);
    buf_deinit(&r->live);
    buf_deinit(&r->header_bytes);
    buf_deinit(&r->header.live);
    free(r);
}

static struct receive *receive_create(struct glog *g, const struct glog_snapshot_info *info,
                                      const struct glog_keep *keep)
{
    struct store_worker *w = g->worker;
    struct receive *r = mem_zalloc(sizeof(*r));
    r->worker = w;
    r->group = g->group;
    r->index = info->index;
    r->term = info->term;
    if (keep != NULL && keep->through != 0) {
        r->kept = r->last_entry = keep->through;
        buf_span_bytes(&r->live, snapshot_live_span(keep->coming));
    }
    r->parts_above = keep != NULL && keep->coming != NULL ? glog_snapshot_index(g) : UINT64_MAX;
    r->segment_seq = store_next_segment(w->store);
    segment_writer_init(&r->writer, w->store->config.disk, r->segment_seq, 0,
                        r->kept != 0 ? SEGMENT_MISSED : SEGMENT_INSTALLED, w->store->config.segment_reach);
    r->writer.more_room = reserve_for_segment;
    r->writer.more_room_ctx = w->store;
    buf_init(&r->header_bytes);
    buf_init(&r->header.live);
    plan_begin(w, &r->plan, receive_free);
    return r;
}

static void drop_run(struct job *job)
{
    struct receive *r = container_of(job, struct receive, drop);
    parts_remove(&r->parts, &r->writer);
    segment_writer_deinit(&r->writer);
    if (store_is_short(r->worker->store)) {
        reserve_restore_last(r->worker->store);
    }
}

static void drop_done(struct job *job)
{
    struct receive *r = container_of(job, struct receive, drop);
    plan_end(r->worker, &r->plan);
}

static void receive_drop(struct store_worker *w, struct receive *r)
{
    assert(!r->is_dropped);
    r->is_dropped = true;
    if (w->store->is_closing) {
        return;  // Its plan is freed with the others.
    }
    r->drop = (struct job){.run = drop_run, .done = drop_done};
    exec_submit(w->exec, &r->drop);
}

static struct segment_writer *current_writer(struct receive *r)
{
    return r->parts.is_open ? &r->parts.open : &r->writer;
}

static enum rc write_entry(struct receive *r, const struct record_disk *rec, struct span record)
{
    const struct segment_writer *w = current_writer(r);
    const bool is_full = w->flushed + w->out.len >= SEGMENT_HEADER_BYTES + r->worker->store->part_bytes;
    if (is_full && rec->index > r->parts_above) {
        TRY(parts_open_next(&r->parts, &r->writer, r->next_part++));
        r->synced = 0;
    }
    return segment_write_entry(current_writer(r), rec, record, true);
}

static enum rc write_chunks(struct receive *r, struct span records)
{
    if (r->parts.is_open) {
        TRY(parts_finish(&r->parts, &r->writer));
        r->synced = r->writer.flushed;
    }
    uint64_t at = 0;
    TRY(segment_write_raw(&r->writer, records, &at));
    r->position = r->bytes == 0 ? at : r->position;
    r->bytes += records.len;
    assert(at + records.len == r->position + r->bytes);
    return RC_OK;
}

// The header has arrived whole. It is written in as many chunks as it came in, so that the state's chunks
// keep their numbers.
static enum rc write_header(struct receive *r)
{
    if (snapshot_header_decode(buf_span(&r->header_bytes), &r->header) != RC_OK) {
        return RC_MALFORMED;
    }
    r->has_header = true;
    if (r->kept != 0) {
        r->header.live.len = r->header_bytes.len = 0;
        buf_span_bytes(&r->header.live, buf_span(&r->live));
        snapshot_header_encode(&r->header, &r->header_bytes);
    }
    struct buf records = {0};
    for (uint32_t i = 0; i < r->next_chunk; i++) {
        const size_t from = r->header_bytes.len * i / r->next_chunk;
        const size_t to = r->header_bytes.len * (i + 1) / r->next_chunk;
        record_put(&records, r->group, r->index, r->term, RECORD_SNAPSHOT, RECORD_FLAG_HEADER, i,
                   span_of(r->header_bytes.ptr + from, to - from));
    }
    const enum rc rc = write_chunks(r, buf_span(&records));
    buf_deinit(&records);
    return rc;
}

static enum rc receive_chunk(struct receive *r, const struct record_disk *rec, struct span record)
{
    if (rec->flags & RECORD_FLAG_HEADER) {
        buf_bytes(&r->header_bytes, record.ptr + RECORD_HEADER_BYTES, rec->len);
        return r->has_header ? RC_MALFORMED : RC_OK;
    }
    if (!r->has_header) {
        TRY(write_header(r));
    }
    r->state_bytes += rec->len;
    return write_chunks(r, record);
}

static enum rc receive_record(struct receive *r, const struct record_disk *rec, struct span record)
{
    if (rec->group != r->group) {
        return RC_MALFORMED;
    }
    if (record_has_index(rec->kind)) {
        if (r->next_chunk > 0 || rec->index <= r->last_entry || rec->index > r->index) {
            return RC_MALFORMED;
        }
        r->last_entry = rec->index;
        r->entries++;
        return write_entry(r, rec, record);
    }
    if (rec->kind != RECORD_SNAPSHOT || rec->index != r->index || rec->term != r->term ||
        rec->aux != r->next_chunk) {
        return RC_MALFORMED;
    }
    TRY(receive_chunk(r, rec, record));
    r->next_chunk++;
    return RC_OK;
}

// Is all there that the header promises?
static enum rc receive_complete(struct receive *r)
{
    if (!r->has_header) {
        TRY(write_header(r));
    }
    const struct live_range *live = (const struct live_range *)(const void *)r->header.live.ptr;
    uint64_t entries = 0;
    for (size_t i = 0; i < r->header.live.len / sizeof(*live); i++) {
        if (live[i].last > r->kept) {
            entries += live[i].last - max_u64(live[i].first - 1, r->kept);
        }
        if (live[i].last > r->index) {
            return RC_MALFORMED;
        }
    }
    if (r->header.chunks != r->next_chunk || r->header.state_bytes != r->state_bytes ||
        entries != r->entries) {
        return RC_MALFORMED;
    }
    segment_add_snapshot(&r->writer, r->group, r->index, r->term, r->position, r->bytes, r->next_chunk);
    return segment_seal(&r->writer, &r->segment_bytes);
}

static enum rc end_piece(struct receive *r, bool suspends)
{
    struct segment_writer *w = current_writer(r);
    if (w->file == NULL) {
        return RC_OK;
    }
    const uint64_t unsynced = w->flushed + w->out.len - r->synced;
    if (unsynced >= (suspends ? SUSPENDED_BYTES_MAX : copy_slice_bytes(r->worker->store))) {
        TRY(segment_sync(w));
        r->synced = w->flushed;
    }
    if (suspends) {
        assert(r->synced == w->flushed);
        segment_suspend(w);
    }
    return RC_OK;
}

static enum rc receive_piece(struct receive *r, struct span bytes, bool is_last, bool suspends)
{
    TRY(r->failure);
    TRY(segment_resume(current_writer(r)));
    while (bytes.len > 0) {
        struct record_disk rec;
        uint64_t size = 0;
        if (record_check(bytes, &rec, &size) != RC_OK) {
            return RC_MALFORMED;
        }
        TRY(receive_record(r, &rec, span_of(bytes.ptr, size)));
        bytes = span_of(bytes.ptr + size, bytes.len - size);
    }
    return is_last ? receive_complete(r) : end_piece(r, suspends);
}

struct write_piece {
    struct plan plan;
    struct store_worker *worker;
    uint64_t group;
    struct receive *receive;  // NULL: `early` says why. Outlives the piece (its drop comes behind it).
    enum rc early;
    bool suspends;         // The file is closed afterwards.
    uint64_t segment_seq;  // Of `receive`, which may be dropped while the piece waits to be retried.
    uint64_t first_part;   // The first of the segment numbers for the parts that it may begin.
    struct job *job;
};

static void piece_free(struct store_worker *w, struct plan *p)
{
    (void)w;
    free(container_of(p, struct write_piece, plan));
}

static void write_run(struct job *job)
{
    struct glog_snapshot_write *w = container_of(job, struct glog_snapshot_write, job);
    const struct write_piece *p = w->plan;
    if (p->receive == NULL) {
        w->rc = p->early;
    } else if (p->receive->writer.is_named) {
        w->rc = segment_sync_name(&p->receive->writer);
    } else {
        p->receive->next_part = p->first_part;
        w->rc = receive_piece(p->receive, buf_span(&w->bytes), w->is_last, p->suspends);
        p->receive->failure = w->rc;
    }
}

static void write_resume(struct store_worker *w, struct plan *plan)
{
    struct write_piece *p = container_of(plan, struct write_piece, plan);
    const struct receive *current = map_get(&w->receives, p->group);
    if (current == NULL || current->segment_seq != p->segment_seq) {
        p->receive = NULL;
        p->early = RC_BUSY;
    }
    exec_submit(w->exec, p->job);
}

static void add_runs(struct glog *g, const struct segment_writer *written, struct segment *s)
{
    const struct run_disk *runs = (const struct run_disk *)(const void *)written->runs.ptr;
    for (uint32_t i = 0; i < segment_runs_count(written); i++) {
        const struct run_disk *d = &runs[i];
        if (d->flags & RUN_SNAPSHOT) {
            continue;
        }
        const struct run run = run_of(d, s, d->first, d->first + d->span);
        segment_hold(s);
        glog_add_run(g, &run);
    }
}

void glog_record_install(struct glog *g, uint64_t kept)
{
    const struct snapshot *s = g->snapshot;
    glog_put_control(g, RECORD_TRUNCATE, RECORD_FLAG_INSTALLED, s->index + 1, s->term, (struct span){0});
    if (store_records_replaced(g->worker->store)) {
        // This comes second, because alone it would shorten the old log of a start that lacks the snapshot.
        glog_put_control(g, RECORD_TRUNCATE, 0, kept + 1, 0, (struct span){0});
    }
    g->awaits_record = true;
}

bool glog_awaits_record(const struct glog *g)
{
    return g->awaits_record;
}

void glog_record_is_durable(struct glog *g, uint64_t snapshot)
{
    if (snapshot == glog_snapshot_index(g)) {
        g->awaits_record = false;
    }
}

// The received snapshot replaces everything but the live entries that are kept, all of which lie in runs.
static void install(struct glog *g, struct receive *r)
{
    struct store_worker *w = g->worker;
    struct segment *s = segment_create(w, &r->writer, r->segment_bytes);
    glog_cut(g, r->kept + 1);
    if (g->is_harvested) {
        harvest_cut(w, g->group, 1);
    }
    g->last = r->index;
    add_runs(g, &r->writer, s);
    for (size_t i = 0; i < parts_count(&r->parts); i++) {
        const struct part *part = parts_at(&r->parts, i);
        struct segment *further = segment_create(w, &part->written, part->bytes);
        add_runs(g, &part->written, further);
        segment_release(w, further);
    }
    struct snapshot *snap = snapshot_create(r->index, r->term, &r->header.config, buf_span(&r->header.live));
    snapshot_place(snap, s, r->position, r->bytes, r->next_chunk);
    glog_publish_snapshot(g, snap, g->bytes_since);
    RARE_BRANCH(snapshot_is_installed_before_its_record);
    glog_record_install(g, r->kept);
    segment_release(w, s);
}

// A sealed segment that is not wanted after all. Not by its writer: where the transfer was dropped that is
// the cold thread's, which may be giving it up.
static void discard_sealed(struct store_worker *w, const struct receive *r)
{
    if (parts_count(&r->parts) > 0) {
        return;  // Dropping the transfer removes it with its parts.
    }
    const struct segment_writer sealed = {.seq = r->segment_seq, .kind = SEGMENT_INSTALLED};
    segment_release(w, segment_create(w, &sealed, r->segment_bytes));
}

static void write_done(struct job *job)
{
    struct glog_snapshot_write *req = container_of(job, struct glog_snapshot_write, job);
    struct write_piece *p = req->plan;
    struct store_worker *w = p->worker;
    struct receive *r = p->receive;
    struct glog *g = map_get(&w->groups, p->group);
    if (r != NULL && (r->is_dropped || g == NULL || map_get(&w->receives, p->group) != r)) {
        if (req->rc == RC_OK && req->is_last) {
            discard_sealed(w, r);
        }
        RARE_BRANCH(piece_of_a_dropped_snapshot_is_written);
        req->rc = RC_BUSY;  // Broken off, or another transfer took its place.
    } else if (r != NULL && req->is_last && segment_awaits_sync(&r->writer, req->rc)) {
        p->segment_seq = r->segment_seq;
        p->job = job;
        plan_retry(w, &p->plan, write_resume);
        return;
    } else if (r != NULL && req->rc != RC_OK) {
        glog_snapshot_write_abort(g);
    } else if (r != NULL && req->is_last) {
        map_remove(&w->receives, p->group);
        if (r->index > glog_snapshot_index(g)) {
            install(g, r);
            plan_end(w, &r->plan);
        } else {
            discard_sealed(w, r);
            receive_drop(w, r);
            req->rc = RC_STALE;
        }
    }
    buf_deinit(&req->bytes);
    req->plan = NULL;
    plan_end(w, &p->plan);
    req->done(req);
}

void glog_snapshot_write_start(struct glog *g, struct glog_snapshot_write *w)
{
    struct write_piece *p = mem_zalloc(sizeof(*p));
    p->worker = g->worker;
    p->group = g->group;
    plan_begin(g->worker, &p->plan, piece_free);
    struct receive *r = map_get(&g->worker->receives, g->group);
    if (r != NULL && (r->index != w->info.index || r->term != w->info.term)) {
        glog_snapshot_write_abort(g);  // Another transfer has begun.
        r = NULL;
    }
    if (w->info.index <= glog_snapshot_index(g)) {
        p->early = RC_STALE;
    } else if (w->keep != NULL && w->keep->through != 0 && w->keep->epoch != g->epoch) {
        p->early = RC_BUSY;  // What was to be kept may have been cut off.
    } else {
        if (r == NULL) {
            r = receive_create(g, &w->info, w->keep);
            map_put(&g->worker->receives, g->group, r);
        }
        p->receive = r;
        p->suspends = map_count(&g->worker->receives) > OPEN_RECEIVES_MAX;
        if (r->parts_above != UINT64_MAX) {
            // Taken now, the numbers lie below the floor of a replica that replaces this one.
            struct store *s = g->worker->store;
            p->first_part = atomic_fetch_add(&s->shared_next_segment, w->bytes.len / s->part_bytes + 1);
        }
    }
    store_count_traffic(g->worker, w->bytes.len);
    w->plan = p;
    w->rc = RC_PENDING;
    w->job.run = write_run;
    w->job.done = write_done;
    exec_submit(g->worker->exec, &w->job);
}

void glog_snapshot_write_abort(struct glog *g)
{
    struct receive *r = map_remove(&g->worker->receives, g->group);
    if (r != NULL) {
        receive_drop(g->worker, r);
    }
}
