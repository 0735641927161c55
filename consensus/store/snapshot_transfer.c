// SPDX-License-Identifier: Apache-2.0
// Reading a snapshot: for a member that is behind, and to load it into the state machine.
//
// What is sent is records: the live entries in order, then all RECORD_SNAPSHOT chunks (header chunks first).
// snapshot_receive.c is the other end.
#include "consensus/store/catch_up.h"
#include "consensus/store/read.h"
#include "node/base/minmax.h"

enum {
    LIVE_PER_PIECE = 1024,  // Live entries looked up for one piece.
    HOLD_RETIREMENTS =
        8,  // Retirements for which a snapshot that is being sent is kept, since its last piece.
    LOAD_BYTES = 1 << 20,
    PREFETCH_BYTES = 2 << 20,  // Asked of the disk at once. A sync of the WAL may have to wait behind that.
};

// ---- a walk over a snapshot's chunks ------------------------------------------------------------

struct chunks {
    struct segment *segment;  // Held.
    uint64_t group;
    uint64_t index;
    uint64_t position;  // Of chunk 0.
    uint64_t bytes;
    uint64_t at;  // Offset of the next record.
};

static void chunks_begin(struct chunks *c, const struct glog *g, uint64_t at)
{
    const struct snapshot *s = g->snapshot;
    *c = (struct chunks){.segment = s->segment,
                         .group = g->group,
                         .index = s->index,
                         .position = s->position,
                         .bytes = s->bytes,
                         .at = at};
    segment_hold(s->segment);
}

static void chunks_end(struct store_worker *w, struct chunks *c)
{
    if (c->segment != NULL) {
        segment_release(w, c->segment);
        c->segment = NULL;
    }
}

static enum rc chunk_at(const struct chunks *c, struct cold *cold, uint64_t at, struct span *record)
{
    struct record_disk r;
    const enum rc rc = cold_record(cold, (struct cold_file){.seq = c->segment->seq, .is_segment = true},
                                   c->position + at, c->group, c->index, &r, record);
    return rc == RC_OK && r.kind != RECORD_SNAPSHOT ? RC_CORRUPT : rc;
}

// Cold thread: where a transfer goes on is the receiver's word. RC_OK: a record begins there, or one before it is damaged.
static enum rc chunks_check(const struct chunks *c, struct cold *cold)
{
    uint64_t at = 0;
    struct span record;
    enum rc rc = RC_OK;
    while (at < c->at && (rc = chunk_at(c, cold, at, &record)) == RC_OK) {
        at += record.len;
    }
    cold_end(cold);
    if (host_error_is_temporary(rc)) {
        return rc;
    }
    return at <= c->at ? RC_OK : RC_INVALID;
}

// Cold thread: appends whole records until `to` holds `bytes_max` (at least one) or there are no more.
static enum rc chunks_read(struct chunks *c, struct cold *cold, size_t bytes_max, struct buf *to)
{
    enum rc rc = RC_OK;
    while (c->at < c->bytes) {
        struct span record;
        rc = chunk_at(c, cold, c->at, &record);
        if (rc != RC_OK || (to->len > 0 && to->len + record.len > bytes_max)) {
            break;
        }
        buf_span_bytes(to, record);
        c->at += record.len;
    }
    cold_end(cold);
    return host_error_is_temporary(rc) && to->len > 0 ? RC_OK : rc;
}

// They were not read as they should be. Another replica of the group may be here by now: it has lost nothing.
static void chunks_failed(struct store_worker *w, const struct chunks *c, enum rc rc, const char *what)
{
    const struct glog *g = map_get(&w->groups, c->group);
    if (g != NULL && c->segment != NULL && c->segment->seq >= g->segment_floor) {
        store_read_failed(w, c->group, rc, what);
    }
}

// ---- sending ------------------------------------------------------------------------------------

struct sending {
    struct plan plan;
    struct store_worker *worker;
    uint64_t group;
    struct glog_snapshot_read *request;
    bool has_entries;
    struct read_plan entries;
    struct chunks chunks;
    enum rc early;  // Not RC_OK: nothing to do but to say so.
    uint64_t prefetched;  // Bytes, with glog_snapshot_read.prefetches.
};

enum rc glog_snapshot_info(struct glog *g, struct glog_snapshot_info *out)
{
    if (g->snapshot == NULL) {
        return RC_NOT_FOUND;
    }
    out->index = g->snapshot->index;
    out->term = g->snapshot->term;
    snapshot_config(g->snapshot, &out->config);
    return RC_OK;
}

static void sending_free(struct store_worker *w, struct plan *p)
{
    struct sending *s = container_of(p, struct sending, plan);
    if (s->has_entries) {
        read_plan_end(&s->entries);
    }
    chunks_end(w, &s->chunks);
    free(s);
}

// Returns false if nothing is left to prefetch.
static bool prefetch_slice(struct sending *s, struct cold *cold)
{
    const struct run *run = (const struct run *)(const void *)s->entries.runs.ptr;
    if (run == NULL || run->base != RUN_BASE_IN_PLACE || s->prefetched >= run->segment->wal_bytes) {
        return false;
    }
    const uint64_t bytes = min_u64(PREFETCH_BYTES, run->segment->wal_bytes - s->prefetched);
    cold_prefetch(cold, cold_run_file(run), s->prefetched, bytes);
    cold_end(cold);
    s->prefetched += bytes;
    return true;
}

static void sending_run(struct job *job)
{
    struct glog_snapshot_read *r = container_of(job, struct glog_snapshot_read, job);
    struct sending *s = r->plan;
    struct cold *cold = &s->worker->cold;
    r->rc = s->early;
    if (r->rc != RC_OK) {
        return;
    }
    if (r->prefetches && prefetch_slice(s, cold)) {
        r->rc = RC_MORE;
        return;
    }
    if (s->has_entries) {
        r->rc = read_plan_execute(&s->entries, cold, r->bytes_max, &r->bytes);
        if (r->rc == RC_OK) {
            assert(s->entries.read_count > 0);
            r->position = s->entries.items[s->entries.read_count - 1].index + 1;
        }
        return;
    }
    const bool is_inside = s->chunks.at <= s->chunks.bytes;
    r->rc = is_inside ? chunks_read(&s->chunks, cold, r->bytes_max, &r->bytes) : RC_INVALID;
    if (r->rc == RC_CORRUPT && r->bytes.len == 0 && chunks_check(&s->chunks, cold) != RC_OK) {
        r->rc = RC_INVALID;  // Not this disk's fault.
    }
    r->position = SNAPSHOT_POSITION_CHUNKS | s->chunks.at;
    r->is_last = r->rc == RC_OK && s->chunks.at == s->chunks.bytes;
}

static void sending_done(struct job *job)
{
    struct glog_snapshot_read *r = container_of(job, struct glog_snapshot_read, job);
    struct sending *s = r->plan;
    struct store_worker *w = s->worker;
    if (r->rc == RC_MORE) {
        exec_submit(w->exec, job);
        return;
    }
    struct glog *g = map_get(&w->groups, s->group);
    if (r->rc == RC_OK && (g == NULL || glog_snapshot_index(g) != r->index)) {
        r->rc = RC_STALE;
    }
    if (r->rc != RC_OK) {
        if (!s->has_entries) {
            chunks_failed(w, &s->chunks, r->rc, "its snapshot, read to be sent");
        } else if (g != NULL && g->epoch == s->entries.epoch) {  // Else who sends it again finds it again.
            store_read_failed(w, s->group, r->rc, "an entry that is live, read to be sent");
        }
        r->bytes.len = 0;
        r->is_last = false;
    } else if (r->is_last) {
        g->hold = 0;
    }
    r->plan = NULL;
    const uint64_t group = s->group;
    const bool is_unreadable = host_error_is_temporary(r->rc);
    plan_end(w, &s->plan);
    r->done(r);
    if (is_unreadable && w->hooks.unreadable != NULL) {
        w->hooks.unreadable(w->hooks.ctx, group);  // The host repeats a transfer by itself.
    }
}

// Plans the next live entries from index `from` on. False: there are none.
static bool plan_live(struct sending *s, struct glog *g, uint64_t from)
{
    const struct snapshot *snap = g->snapshot;
    uint64_t indexes[LIVE_PER_PIECE];
    uint32_t n = 0;
    for (uint32_t i = snapshot_live_find(snap, from); i < snap->live_count && n < LIVE_PER_PIECE; i++) {
        uint64_t k = snap->live[i].first > from ? snap->live[i].first : from;
        for (; k <= snap->live[i].last && n < LIVE_PER_PIECE; k++) {
            indexes[n++] = k;
        }
    }
    while (n > 1 && s->request->through != 0 && indexes[n - 1] > s->request->through) {
        n--;
    }
    if (n > 0) {
        s->has_entries = true;
        read_plan_begin(&s->entries, g, indexes, n);
        s->entries.takes_damaged = store_outlives_damage(g->worker, g->group);
    }
    return n > 0;
}

void glog_snapshot_read_start(struct glog *g, struct glog_snapshot_read *r)
{
    assert(!r->prefetches || r->through != 0);  // It takes several jobs, and only segments are sure to stay so long.
    struct sending *s = mem_zalloc(sizeof(*s));
    s->worker = g->worker;
    s->group = g->group;
    s->request = r;
    plan_begin(g->worker, &s->plan, sending_free);
    r->plan = s;
    r->rc = RC_PENDING;
    r->is_last = false;
    buf_init(&r->bytes);
    if (g->snapshot == NULL) {
        s->early = RC_NOT_FOUND;
    } else if (g->snapshot->index != r->index) {
        s->early = RC_STALE;
    } else {
        g->hold = HOLD_RETIREMENTS;
        if (r->position & SNAPSHOT_POSITION_CHUNKS || !plan_live(s, g, r->position)) {
            const bool is_begun = (r->position & SNAPSHOT_POSITION_CHUNKS) != 0;
            chunks_begin(&s->chunks, g, is_begun ? r->position & ~SNAPSHOT_POSITION_CHUNKS : 0);
        }
    }
    r->job.run = sending_run;
    r->job.done = sending_done;
    exec_submit(g->worker->exec, &r->job);
}

// ---- loading ------------------------------------------------------------------------------------

struct loading {
    struct plan plan;
    struct store_worker *worker;
    struct chunks chunks;
    uint32_t next_chunk;
    bool is_missing;
    struct job *job;
};

static void loading_free(struct store_worker *w, struct plan *p)
{
    struct loading *l = container_of(p, struct loading, plan);
    chunks_end(w, &l->chunks);
    free(l);
}

static void load_run(struct job *job)
{
    struct glog_snapshot_load *l = container_of(job, struct glog_snapshot_load, job);
    struct loading *s = l->plan;
    l->bytes.len = 0;
    l->rc = s->is_missing ? RC_NOT_FOUND : chunks_read(&s->chunks, &s->worker->cold, LOAD_BYTES, &l->bytes);
}

static enum rc load_deliver(struct glog_snapshot_load *l, struct loading *s)
{
    struct span bytes = buf_span(&l->bytes);
    while (bytes.len > 0) {
        struct record_disk r;
        uint64_t size = 0;
        TRY(record_peek(bytes, &r, &size));  // Verified by the cold thread.
        if (r.aux != s->next_chunk++) {
            return RC_CORRUPT;
        }
        if (!(r.flags & RECORD_FLAG_HEADER)) {
            l->each(l, span_of(bytes.ptr + RECORD_HEADER_BYTES, r.len));
        }
        bytes = span_of(bytes.ptr + size, bytes.len - size);
    }
    return RC_OK;
}

static void load_resume(struct store_worker *w, struct plan *p)
{
    exec_submit(w->exec, container_of(p, struct loading, plan)->job);
}

static void load_done(struct job *job)
{
    struct glog_snapshot_load *l = container_of(job, struct glog_snapshot_load, job);
    struct loading *s = l->plan;
    struct store_worker *w = s->worker;
    const struct glog *g = map_get(&w->groups, s->chunks.group);
    if (host_error_is_temporary(l->rc) && g != NULL && s->chunks.segment->seq >= g->segment_floor) {
        s->job = job;
        plan_retry(w, &s->plan, load_resume);
        plan_count_failed_read(w, &s->plan, g->group);
        return;
    }
    enum rc rc = l->rc == RC_OK ? load_deliver(l, s) : l->rc;
    l->position = s->chunks.at;
    if (rc == RC_OK && s->chunks.at < s->chunks.bytes) {
        exec_submit(w->exec, &l->job);
        return;
    }
    l->rc = rc;
    l->plan = NULL;
    buf_deinit(&l->bytes);
    chunks_failed(w, &s->chunks, rc, "its snapshot, read to be loaded");
    plan_end(w, &s->plan);
    l->done(l, rc);
}

void glog_snapshot_load_start(struct glog *g, struct glog_snapshot_load *l)
{
    struct loading *s = mem_zalloc(sizeof(*s));
    s->worker = g->worker;
    s->is_missing = g->snapshot == NULL;
    if (g->snapshot != NULL) {
        chunks_begin(&s->chunks, g, 0);
    }
    plan_begin(g->worker, &s->plan, loading_free);
    buf_init(&l->bytes);
    l->plan = s;
    l->rc = RC_PENDING;
    l->position = 0;
    l->job.run = load_run;
    l->job.done = load_done;
    exec_submit(g->worker->exec, &l->job);
}
