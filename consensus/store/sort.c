// SPDX-License-Identifier: Apache-2.0
// Sorting a backlog by group.
//
// Where many queues took turns, reading one of them from a WAL file costs a request for every few entries. So
// a flush copies such a file, unless it gains little, or the disk cannot keep up or is short of space
// (in_place.c). Files that stayed as they were are found here once the node is idle, from the oldest to the
// newest.
//
// The first worker measures one file by the offsets in its segments. If it is worth sorting, every worker's
// compaction copies its part. The next file is looked at only after that, so one file at a time exists twice.
// Nothing about this is stored, and after a restart the files are measured again.
#include "consensus/store/sort.h"
#include "node/base/minmax.h"
#include "node/base/units.h"

enum {
    REQUEST_BYTES = 40 << 10,  // A cloud volume allows 3,000 requests and 125 MB a second.
    REQUESTS_A_FILE_MIN = 16,  // With tiny files, a request counts as less.
    GAIN_MIN = 4,
    URGENT_REQUESTS = 25,  // A flush sorts only if a run costs more than this on average,
    URGENT_SHARE = 64,     // or, with small files, more than this part of one.
    WAITING_FILES_MAX = 8,
    IDLE_MS = 10000,
    LOOKS_UNTIL_IDLE = 10,
    IDLE_SHARE = 64,       // Between two looks, an idle node moves less than this part of a WAL file.
    QUIET_SHARE = 256,     // A group with less than this part of a file that is kept is copied,
    COPIES_SHARE = 64,     // until a worker has copied this part.
    RECOVERED_SHARE = 32,  // Less than this part of a WAL file is not worth a flush after a start.
};

void sort_init(struct store *s)
{
    s->sorting.gain_min = GAIN_MIN;
    s->sorting.waiting_files_max = WAITING_FILES_MAX;
    s->sorting.idle_ns = IDLE_MS * NS_PER_MS;
    s->sorting.shared_is_due = true;
}

static uint64_t request_bytes(const struct store *s)
{
    return min_u64(REQUEST_BYTES, s->config.wal_file_bytes / REQUESTS_A_FILE_MIN);
}

void scatter_add(struct scatter *scatter, const struct store *s, uint64_t from, uint64_t to)
{
    scatter->cost += to > from ? min_u64(to - from, request_bytes(s)) : request_bytes(s);
}

static bool scatter_is_worth_sorting(const struct scatter *scatter, const struct store *s, uint64_t bytes)
{
    // A sorted run still costs one request, so sorting must save at least another one for each.
    const uint64_t requests = scatter->runs * request_bytes(s) / GAIN_MIN;
    return scatter->cost > s->sorting.gain_min * max_u64(bytes, requests);
}

bool scatter_is_urgent(const struct scatter *scatter, const struct store *s, uint64_t bytes)
{
    const uint64_t each =
        min_u64(URGENT_REQUESTS * request_bytes(s), s->config.wal_file_bytes / URGENT_SHARE);
    return scatter->cost > scatter->runs * each && scatter_is_worth_sorting(scatter, s, bytes);
}

bool sort_takes_entry(uint64_t file_bytes, uint64_t copied, uint64_t size, uint32_t count)
{
    return size * count < file_bytes / QUIET_SHARE && copied < file_bytes / COPIES_SHARE;
}

void sort_recovered_files(struct store *s)
{
    uint64_t all = 0, largest = 0;
    for (uint32_t i = 0; i < s->config.workers; i++) {
        list_each(item, &s->workers[i].active)
        {
            const uint64_t bytes = list_entry(item, struct window, active)->log->bytes_since;
            all += bytes;
            largest = max_u64(largest, bytes);
        }
    }
    const bool is_much = s->recovered_count > 0 && all >= s->config.wal_file_bytes / RECOVERED_SHARE;
    if (is_much && all > s->sorting.gain_min * largest && !store_is_short(s) && !s->is_lost) {
        wal_want_closed(s->wal, s->recovered_files[s->recovered_count - 1]);
    }
}

// ---- Measuring a file that was kept in place ----

struct survey {
    struct plan plan;
    struct job job;
    struct store_worker *worker;
    uint64_t file;
    struct buf segments;  // Their numbers. They are not held, since one that goes meanwhile need not count.
    struct scatter scatter;
    uint64_t bytes;
    enum rc rc;
};

static void survey_free(struct store_worker *w, struct plan *p)
{
    struct survey *v = container_of(p, struct survey, plan);
    w->store->sorting.is_measuring = false;
    buf_deinit(&v->segments);
    free(v);
}

static enum rc measure_run(struct survey *v, const struct run_disk *d, struct segment *segment)
{
    const struct run run = run_of(d, segment, d->first, d->first + d->span);
    uint64_t before = 0, position = 0;
    for (uint32_t i = 0; i < run.count; i++) {
        TRY(cold_run_nth_position(&v->worker->cold, &run, i, &position));
        if (i > 0) {
            scatter_add(&v->scatter, v->worker->store, before, position);
        }
        before = position;
    }
    v->scatter.runs++;
    v->bytes += d->bytes;
    return RC_OK;
}

static enum rc measure_segment(struct survey *v, uint64_t seq)
{
    struct segment *segment = NULL;
    struct run_disk *runs = NULL;
    uint32_t count = 0;
    TRY(segment_load(v->worker->store->config.disk, seq, &segment, &runs, &count));
    enum rc rc = RC_OK;
    for (uint32_t i = 0; i < count && rc == RC_OK; i++) {
        if (runs[i].flags & RUN_IN_PLACE) {
            rc = measure_run(v, &runs[i], segment);
        }
    }
    cold_end(&v->worker->cold);
    free(runs);
    free(segment);
    return rc;
}

// Damage is left for whoever reads the entries.
static void survey_run(struct job *job)
{
    struct survey *v = container_of(job, struct survey, job);
    const uint64_t *seqs = (const uint64_t *)(const void *)v->segments.ptr;
    for (size_t i = 0; i < v->segments.len / sizeof(*seqs) && !host_error_is_temporary(v->rc); i++) {
        v->rc = measure_segment(v, seqs[i]);
    }
}

static void survey_done(struct job *job)
{
    struct survey *v = container_of(job, struct survey, job);
    struct store *s = v->worker->store;
    if (!host_error_is_temporary(v->rc)) {
        s->sorting.measured_through = v->file;
        if (scatter_is_worth_sorting(&v->scatter, s, v->bytes)) {
            pthread_mutex_lock(&s->mutex);
            s->sorting.file = v->file;
            pthread_mutex_unlock(&s->mutex);
            compaction_due(s);
        }
    }
    plan_end(v->worker, &v->plan);
}

static void survey_start(struct store_worker *w, uint64_t file)
{
    struct store *s = w->store;
    assert(file > s->sorting.measured_through);
    struct survey *v = mem_alloc(sizeof(*v));
    *v = (struct survey){.job = {.run = survey_run, .done = survey_done}, .worker = w, .file = file};
    pthread_mutex_lock(&s->mutex);
    list_each(item, &s->segments)
    {
        const struct segment *segment = list_entry(item, struct segment, all);
        if (segment->wal_bytes != 0 && segment->origin == file) {
            buf_u64(&v->segments, segment->seq);
        }
    }
    pthread_mutex_unlock(&s->mutex);
    s->sorting.is_measuring = true;
    plan_begin(w, &v->plan, survey_free);
    exec_submit(w->exec, &v->job);
}

// ---- Choosing the time and the file ----

// The oldest file that is being sorted or has not been measured. UINT64_MAX if there is none.
static uint64_t next_file(struct store *s)
{
    uint64_t next = UINT64_MAX;
    pthread_mutex_lock(&s->mutex);
    list_each(item, &s->segments)
    {
        const struct segment *segment = list_entry(item, struct segment, all);
        const bool is_open =
            segment->origin > s->sorting.measured_through || segment->origin == s->sorting.file;
        if (is_open && segment->wal_bytes != 0 && segment_may_be_merged(s, segment)) {
            next = min_u64(next, segment->origin);
        }
    }
    pthread_mutex_unlock(&s->mutex);
    return next;
}

static bool is_idle(struct store *s)
{
    struct sorting *k = &s->sorting;
    uint64_t traffic = 0;
    for (uint32_t i = 0; i < s->config.workers; i++) {
        traffic += atomic_load_explicit(&s->workers[i].shared_traffic_bytes, memory_order_relaxed);
    }
    const bool is_quiet = traffic - k->traffic_bytes < s->config.wal_file_bytes / IDLE_SHARE;
    k->quiet_looks = is_quiet ? k->quiet_looks + 1 : 0;
    k->traffic_bytes = traffic;
    return k->quiet_looks > LOOKS_UNTIL_IDLE;
}

uint64_t sort_turn(struct store_worker *w, uint64_t now_ns)
{
    struct store *s = w->store;
    struct sorting *k = &s->sorting;
    if (w->index != 0 || w->has_failed || k->is_measuring || store_is_short(s)) {
        return UINT64_MAX;
    }
    if (!k->has_files && !atomic_load_explicit(&k->shared_is_due, memory_order_relaxed)) {
        return UINT64_MAX;
    }
    if (now_ns < k->look_at) {
        return k->look_at;
    }
    atomic_store_explicit(&k->shared_is_due, false, memory_order_relaxed);
    k->look_at = now_ns + k->idle_ns / LOOKS_UNTIL_IDLE;
    const uint64_t file = next_file(s);
    k->has_files = file != UINT64_MAX;
    if (!k->has_files) {
        return UINT64_MAX;
    }
    const bool may_start = is_idle(s);
    if (file <= k->measured_through) {
        compaction_due(s);  // It has passed the file over if the disk was short of space.
    } else if (may_start) {
        survey_start(w, file);
    }
    return k->look_at;
}
