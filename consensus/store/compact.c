// SPDX-License-Identifier: Apache-2.0
// Merging segments: one compaction at a time per worker.
//
// Problem: an entry that lives long keeps its segment, with all the dead around it; and every retirement and
// every request for snapshots leaves a file. Idea: what is still needed of segments that are half dead, or
// small and many, is copied to one new segment, and nothing refers to the old ones any more.
//
// clang-format off
//   pick (worker)     segments whose live bytes have not changed for a second: a backlog that is being drained dies by itself
//   tables (cold)     their run tables say which groups lie in them
//   plan (worker)     for each run and snapshot that the groups still have there: which entries are live
//   copy (cold)       records, each verified -> new segment, in slices, sealed
//   publish (worker)  runs and snapshots are found in the new segment; the old ones go when their last reader has
// clang-format on
//
// Precedence at the next start (README.md): a copied run keeps its origin and covers no index that its source
// did not, and a run becomes two where the snapshot cuts it: what lies at or below is *committed*. So
// wherever source and copy are both found (the sources are deleted after the copy is sealed, and that need
// not be durable), they say the same. Segments of WAL files that no checkpoint covers yet are left alone, so
// that a copy always counts.
//
// Between plan and publication the log may be cut, a newer snapshot become current, the group be deleted or
// come back: a run is replaced only if it is still there, as far as it still reaches; what was dead when it
// was planned still is.
//
// Segments that share a WAL file (in_place.c) are judged together, by what is live of all of them. They are also
// copied when sort.c names their file.
//
// Little exists twice at any time. A compaction copies about a WAL file's worth, and none starts while more than
// that has been copied from segments that wait for their removal. A worker does not run ahead of those that share its files.
//
// Small segments are merged when `fan_in` of about one size are there: every byte is copied once per size
// class, and the number of files stays near fan_in x classes + workers x live bytes / size of a WAL file. A segment with
// thousands of runs is not small, whatever its bytes: planning and publishing take time for each run.
#include "consensus/store/compact.h"
#include "node/base/minmax.h"
#include <inttypes.h>

enum {
    FAN_IN = 8,
    RUNS_MAX = 16384,  // About 10 ms to plan.
    CLASS_SHIFT = 3,  // Sizes of a class: up to 8 times as much.
    CLASSES = 8,
    RECEIVED_SHARE = 64,  // A received segment is small below this part of a WAL file,
    WORKER_SHARE = 3,     // and another one below this part of a worker's share of one.
    OVERSIZE_FILES = 4,  // A segment with more live bytes than so many WAL files
    OVERSIZE_SHARE = 8,  // is copied only when less than this part of it is live.
};
#define SETTLED_NS (1000 * 1000000ull)
#define PUT_OFF_NS (5000 * 1000000ull)  // Until another try after a temporary error.
#define SLICE_MAX_NS (1000 * 1000000ull)  // A slice that took longer was held up, and earns no longer rest.
#define RATE_DEFAULT ((uint64_t)64 << 20)
#define RATE_PARTS 64  // At worst this part of the budget is used.
#define LATENCY_SLACK_NS (2 * 1000000ull)

void compaction_init(struct store_worker *w)
{
    w->compacting.fan_in = FAN_IN;
    w->compacting.runs_max = RUNS_MAX;
}

void compaction_due(struct store *s)
{
    for (uint32_t i = 0; i < s->config.workers; i++) {
        atomic_store_explicit(&s->workers[i].compacting.shared_is_due, true, memory_order_relaxed);
    }
}

static uint64_t rate_max(const struct store_worker *w)
{
    const uint64_t configured = w->store->config.compact_bytes_per_s;
    return configured != 0 ? configured : RATE_DEFAULT;
}

// ---- picking ------------------------------------------------------------------------------------

struct pick {
    struct segment *class_members[CLASSES][COMPACT_VICTIMS_MAX];
    uint32_t class_count[CLASSES];
    uint64_t target;     // Live bytes of one output.
    struct map users;    // By the number of a WAL file that segments have linked: the first of them.
    uint64_t others_live;  // What other workers have to copy from the shared WAL files that were met so far.
    bool has_unsettled;  // Look again in a while.
};

bool segment_may_be_merged(const struct store *store, const struct segment *s)
{
    // One without live bytes is about to go.
    return !s->is_kept && s->origin <= store->checkpoint_seq && atomic_load_explicit(&s->shared_live_bytes, memory_order_relaxed) > 0;
}

// Another worker may let go of it at this moment. One without users is no longer ours to hold: whoever was the last
// waits for the mutex to take it off the list.
static void take(struct compaction *c, struct segment *s)
{
    uint32_t refs = atomic_load_explicit(&s->shared_refs, memory_order_relaxed);
    do {
        if (refs == 0) {
            return;
        }
    } while (!atomic_compare_exchange_weak_explicit(&s->shared_refs, &refs, refs + 1, memory_order_relaxed, memory_order_relaxed));
    s->is_taken = true;
    c->runs_count += s->runs_count;
    const uint64_t live = atomic_load_explicit(&s->shared_live_bytes, memory_order_relaxed);
    c->live += live;
    c->victims[c->victims_count++] = (struct victim){.segment = s, .live = live};
}

static bool fits(const struct compaction *c, const struct pick *p, const struct segment *s)
{
    if (c->victims_count == 0) {
        return true;
    }
    return c->victims_count < COMPACT_VICTIMS_MAX && c->live + s->seen_live <= p->target &&
           c->runs_count + s->runs_count <= c->worker->compacting.runs_max;
}

static void sum_wal_files(struct store *store, struct pick *p)
{
    list_each(item, &store->segments)
    {
        struct segment *s = list_entry(item, struct segment, all);
        if (s->wal_bytes == 0) {
            continue;
        }
        struct segment *first = map_get(&p->users, s->origin);
        if (first == NULL) {
            first = s;
            first->wal_live = 0;
            map_put(&p->users, s->origin, s);
        }
        first->wal_live += atomic_load_explicit(&s->shared_live_bytes, memory_order_relaxed);
    }
}

static bool is_file_half_dead(const struct pick *p, const struct segment *s)
{
    const struct segment *first = map_get(&p->users, s->origin);
    return first->wal_live < (s->wal_bytes + s->bytes) / 2;  // Its own bytes may be dead snapshots.
}

// A worker's part of a sorted WAL file, or what one group has received. Merging these would write a backlog once more.
static bool is_part_of_backlog(const struct store *store, const struct segment *s, uint64_t live)
{
    const uint64_t file_bytes = store->config.wal_file_bytes;
    if (s->kind == SEGMENT_INSTALLED || s->kind == SEGMENT_MISSED || s->kind == SEGMENT_PART) {
        return live >= file_bytes / RECEIVED_SHARE;
    }
    return live >= file_bytes / store->config.workers / WORKER_SHARE;
}

// Takes it if it is half dead, else sorts it into its class.
static void look_at(struct compaction *c, struct pick *p, struct segment *s, uint64_t now_ns)
{
    const uint64_t live = atomic_load_explicit(&s->shared_live_bytes, memory_order_relaxed);
    if (live > OVERSIZE_FILES * p->target && live >= s->data_bytes / OVERSIZE_SHARE) {
        return;
    }
    // By the bytes of records: tables do not shrink by copying, and nothing is copied for ever.
    const bool has_many_runs = s->runs_count > c->worker->compacting.runs_max / 2;
    bool is_half_dead = (s->data_bytes >= p->target / 64 || has_many_runs) && live < s->data_bytes / 2;
    if (s->wal_bytes != 0) {
        is_half_dead = is_file_half_dead(p, s);
        if (!is_half_dead) {
            return;  // However small its own part is.
        }
    }
    uint32_t class = 0;
    while (class < CLASSES && live < p->target >> (CLASS_SHIFT * class + 1)) {
        class++;
    }
    if (!is_half_dead && (class == 0 || has_many_runs || is_part_of_backlog(c->worker->store, s, live))) {
        return;
    }
    if (live != s->seen_live) {
        s->seen_live = live;
        s->seen_at = now_ns;
    }
    if (now_ns < s->seen_at + SETTLED_NS || (s->wal_bytes != 0 && p->others_live > p->target)) {
        p->has_unsettled = true;
    } else if (is_half_dead) {
        if (fits(c, p, s)) {
            take(c, s);
        }
    } else if (p->class_count[class - 1] < COMPACT_VICTIMS_MAX) {
        p->class_members[class - 1][p->class_count[class - 1]++] = s;
    }
}

// Chooses victims. False: none. O(segments), once a second or for each full set of victims.
static bool pick_victims(struct store_worker *w, struct compaction *c, uint64_t now_ns, bool *has_unsettled)
{
    struct store *store = w->store;
    struct pick p = {.target = store->config.wal_file_bytes};
    map_init_u64(&p.users);
    pthread_mutex_lock(&store->mutex);
    sum_wal_files(store, &p);
    list_each(item, &store->segments)
    {
        struct segment *s = list_entry(item, struct segment, all);
        if (!segment_may_be_merged(store, s)) {
            continue;
        }
        if (s->home != w->index || s->is_taken) {
            if (s->wal_bytes != 0 && is_file_half_dead(&p, s)) {
                p.others_live += atomic_load_explicit(&s->shared_live_bytes, memory_order_relaxed);
            }
        } else if (s->wal_bytes != 0 && s->origin == store->sorting.file && c->victims_count == 0 && !store_is_short(store)) {
            take(c, s);
            c->sorted = s->is_taken ? s : NULL;
        } else {
            look_at(c, &p, s, now_ns);
        }
    }
    for (uint32_t k = CLASSES; k-- > 0 && c->victims_count == 0;) {
        for (uint32_t i = 0; i < p.class_count[k] && p.class_count[k] >= w->compacting.fan_in; i++) {
            struct segment *s = p.class_members[k][i];
            if (fits(c, &p, s)) {
                take(c, s);
            }
        }
    }
    pthread_mutex_unlock(&store->mutex);
    map_deinit(&p.users);
    *has_unsettled = p.has_unsettled;
    return c->victims_count > 0;
}

// ---- life ---------------------------------------------------------------------------------------

static void victims_release(struct compaction *c)
{
    struct store_worker *w = c->worker;
    struct store *store = w->store;
    for (uint32_t i = 0; i < c->victims_count; i++) {
        struct victim *v = &c->victims[i];
        pthread_mutex_lock(&store->mutex);
        v->segment->is_taken = false;
        v->segment->is_kept |= v->is_damaged;
        // What is left is another worker's (there were more or fewer of them once), a late reader's, or was
        // added later.
        v->segment->home = (v->segment->home + 1) % store->config.workers;
        v->segment->is_common |= v->segment->home != w->index && atomic_load(&v->segment->shared_refs) > 1;
        const uint32_t home = v->segment->home;
        pthread_mutex_unlock(&store->mutex);
        atomic_store_explicit(&store->workers[home].compacting.shared_is_due, true, memory_order_relaxed);
        segment_release(w, v->segment);
        free(v->runs);
    }
    c->victims_count = 0;
}

static void compaction_free(struct store_worker *w, struct plan *p)
{
    struct compaction *c = container_of(p, struct compaction, plan);
    victims_release(c);
    atomic_store_explicit(&w->compacting.shared_is_due, true, memory_order_relaxed);  // Some may not have fitted.
    if (c->has_writer) {
        segment_writer_deinit(&c->writer);
    }
    buf_deinit(&c->items);
    buf_deinit(&c->ranges);
    w->compacting.job = NULL;
    atomic_fetch_sub_explicit(&w->store->shared_compactions, 1, memory_order_relaxed);
    free(c);
}

// ---- planning -----------------------------------------------------------------------------------

static void range_add(struct compaction *c, struct compact_item *item, uint64_t first, uint64_t last)
{
    const struct live_range r = {.first = first, .last = last};
    buf_bytes(&c->ranges, &r, sizeof(r));
    item->ranges_count++;
}

static void plan_run(struct compaction *c, uint32_t victim, const struct run_disk *d, const struct glog *g,
                     const struct run *r)
{
    struct compact_item item = {.group = g->group, .victim = victim, .run = *r, .origin = d->origin, .index = r->first};
    item.committed = glog_snapshot_index(g);
    item.ranges_at = (uint32_t)(c->ranges.len / sizeof(struct live_range));
    const struct snapshot *s = g->snapshot;
    const uint64_t last = run_last(r);
    for (uint32_t i = s == NULL ? 0 : snapshot_live_find(s, r->first); s != NULL && i < s->live_count; i++) {
        if (s->live[i].first > last) {
            break;
        }
        range_add(c, &item, s->live[i].first > r->first ? s->live[i].first : r->first,
                  s->live[i].last < last ? s->live[i].last : last);
    }
    if (last > item.committed) {
        range_add(c, &item, r->first > item.committed ? r->first : item.committed + 1, last);
    }
    if (item.ranges_count > 0) {
        buf_bytes(&c->items, &item, sizeof(item));
    }
}

static void plan_disk_run(struct compaction *c, uint32_t victim, const struct run_disk *d)
{
    const struct segment *segment = c->victims[victim].segment;
    const struct glog *g = map_get(&c->worker->groups, d->group);
    if (g == NULL) {
        return;
    }
    if (d->flags & RUN_SNAPSHOT) {
        const struct snapshot *s = g->snapshot;
        if (s != NULL && s->segment == segment && s->index == d->first && s->position == d->index_pos) {
            const struct compact_item item = {.group = g->group,
                                              .victim = victim,
                                              .is_snapshot = true,
                                              .origin = d->origin,
                                              .index = s->index,
                                              .term = s->term,
                                              .position = s->position,
                                              .bytes = s->bytes,
                                              .chunks = s->chunks};
            buf_bytes(&c->items, &item, sizeof(item));
        }
        return;
    }
    for (uint32_t i = glog_runs_find(g, d->first); i < g->runs_count && g->runs[i].first <= d->first + d->span; i++) {
        if (g->runs[i].segment == segment && g->runs[i].first >= d->first) {
            plan_run(c, victim, d, g, &g->runs[i]);
        }
    }
}

static int compare_items(const void *a, const void *b)
{
    const struct compact_item *x = a, *y = b;
    if (x->group != y->group) {
        return x->group < y->group ? -1 : 1;
    }
    if (x->is_snapshot != y->is_snapshot) {
        return x->is_snapshot ? -1 : 1;
    }
    return (x->index > y->index) - (x->index < y->index);
}

static void tables_run(struct job *job);
static void tables_done(struct job *job);
static void copy_done(struct job *job);

static void compaction_start(struct store_worker *w, uint64_t now_ns)
{
    struct compacting *k = &w->compacting;
    if (now_ns < k->look_at) {
        return;
    }
    if (removal_merged_bytes(w) > w->store->config.wal_file_bytes) {
        k->look_at = now_ns + SETTLED_NS;
        return;
    }
    struct compaction *c = mem_zalloc(sizeof(*c));
    c->worker = w;
    bool has_unsettled = false;
    atomic_store_explicit(&k->shared_is_due, false, memory_order_relaxed);
    k->look_at = now_ns + SETTLED_NS;
    const bool has_victims = pick_victims(w, c, now_ns, &has_unsettled);
    if (has_unsettled) {
        atomic_store_explicit(&k->shared_is_due, true, memory_order_relaxed);
    }
    if (!has_victims) {
        free(c);
        return;
    }
    buf_init(&c->items);
    buf_init(&c->ranges);
    plan_begin(w, &c->plan, compaction_free);
    k->job = c;
    atomic_fetch_add_explicit(&w->store->shared_compactions, 1, memory_order_relaxed);
    k->rate = k->rate == 0 ? rate_max(w) : k->rate;
    c->job = (struct job){.run = tables_run, .done = tables_done};
    exec_submit(w->exec, &c->job);
}

static void tables_run(struct job *job)
{
    struct compaction *c = container_of(job, struct compaction, job);
    for (uint32_t i = 0; i < c->victims_count; i++) {
        struct victim *v = &c->victims[i];
        struct segment *s = NULL;
        v->rc = segment_load(c->worker->store->config.disk, v->segment->seq, &s, &v->runs, &v->runs_count);
        if (v->rc == RC_OK) {
            free(s);
        }
    }
}

static void tables_done(struct job *job)
{
    struct compaction *c = container_of(job, struct compaction, job);
    struct store_worker *w = c->worker;
    for (uint32_t i = 0; i < c->victims_count; i++) {
        struct victim *v = &c->victims[i];
        if (host_error_is_temporary(v->rc)) {
            c->is_put_off = true;
            return;
        }
        if (v->rc != RC_OK) {
            // The records may still be whole, and are read one by one: the damage shows when one of them is not.
            log_error("store: the tables of segment %" PRIu64 " are damaged: %s", v->segment->seq, rc_text(v->rc));
            v->is_damaged = true;
            continue;
        }
        for (uint32_t k = 0; k < v->runs_count; k++) {
            plan_disk_run(c, i, &v->runs[k]);
        }
        free(v->runs);
        v->runs = NULL;
    }
    c->items_count = (uint32_t)(c->items.len / sizeof(struct compact_item));
    if (c->items_count == 0 || w->has_failed) {
        plan_end(w, &c->plan);
        return;
    }
    qsort(c->items.ptr, c->items_count, sizeof(struct compact_item), compare_items);
    c->segment_seq = store_next_segment(w->store);  // In the turn of the plan: above every floor of the groups in it.
    c->job = (struct job){.run = compaction_copy_slice, .done = copy_done};
    c->is_paused = true;
    c->resume_at = 0;
}

// ---- publishing ---------------------------------------------------------------------------------

// The group still has what was planned, where it was. Else it needs it no more, or is another replica's by now.
static bool is_there(const struct glog *g, const struct compaction *c, const struct compact_item *item)
{
    const struct segment *from = c->victims[item->victim].segment;
    if (g == NULL) {
        return false;
    }
    if (item->is_snapshot) {
        const struct snapshot *s = g->snapshot;
        return s != NULL && s->segment == from && s->index == item->index && s->position == item->position;
    }
    const uint32_t at = glog_runs_find(g, item->index);
    return at < g->runs_count && g->runs[at].first == item->index && g->runs[at].segment == from;
}

static void publish_run(struct store_worker *w, const struct compaction *c, const struct compact_item *item,
                        struct segment *s)
{
    struct glog *g = map_get(&w->groups, item->group);
    if (!is_there(g, c, item)) {
        return;
    }
    const uint32_t at = glog_runs_find(g, item->index);
    const struct run_disk *disk = (const struct run_disk *)(const void *)c->writer.runs.ptr + item->runs_at;
    const uint64_t end = run_last(&g->runs[at]);
    struct run *runs = mem_alloc(item->runs_count * sizeof(*runs));
    uint32_t count = 0;
    for (uint32_t i = 0; i < item->runs_count && disk[i].first <= end; i++) {
        const struct run_disk *d = &disk[i];
        uint64_t last = d->first + d->span;  // What is cut lies above the snapshot: it is dense.
        last = last < end ? last : end;
        struct run r = run_of(d, s, d->first, last);
        const uint64_t live = glog_live_in(g, &r);
        r.live = live < r.count ? (uint32_t)live : r.count;
        if (r.live > 0) {
            segment_hold(s);
            runs[count++] = r;
        }
    }
    glog_replace_run(g, at, runs, count);
    free(runs);
}

static void publish_snapshot(struct store_worker *w, const struct compaction *c, const struct compact_item *item,
                             struct segment *s)
{
    struct glog *g = map_get(&w->groups, item->group);
    struct segment *from = c->victims[item->victim].segment;
    if (!is_there(g, c, item)) {
        return;
    }
    struct snapshot *snap = g->snapshot;  // The value is the same; only where it lies is not.
    snap->segment = NULL;
    snapshot_place(snap, s, item->new_position, item->bytes, item->chunks);
    segment_live_sub(w, from, item->bytes);
    segment_release(w, from);
}

static void publish(struct compaction *c)
{
    struct store_worker *w = c->worker;
    struct segment *s = c->file_bytes == 0 ? NULL : segment_create(w, &c->writer, c->file_bytes);
    struct compact_item *items = (struct compact_item *)(void *)c->items.ptr;
    for (uint32_t i = 0; i < c->items_count; i++) {
        struct compact_item *item = &items[i];
        if (item->damage != RC_OK) {
            c->victims[item->victim].is_damaged = true;
            const bool is_outlived = item->damage == RC_CORRUPT && !item->is_snapshot && store_outlives_damage(w, item->group);
            if (!is_outlived && is_there(map_get(&w->groups, item->group), c, item)) {
                store_read_failed(w, item->group, item->damage,
                                  item->is_snapshot ? "its snapshot, read to be copied" : "an entry, read to be copied");
            }
        } else if (item->is_snapshot) {
            publish_snapshot(w, c, item, s);
        } else {
            publish_run(w, c, item, s);
        }
    }
    if (s != NULL) {
        log_debug("store: %u segments became segment %" PRIu64 " of %" PRIu64 " bytes", c->victims_count,
                  s->seq, s->bytes);
        segment_release(w, s);
    }
}

static void copy_resume(struct store_worker *w, struct plan *p)
{
    exec_submit(w->exec, &container_of(p, struct compaction, plan)->job);
}

static void copy_done(struct job *job)
{
    struct compaction *c = container_of(job, struct compaction, job);
    struct store_worker *w = c->worker;
    if (c->rc == RC_MORE) {
        c->is_paused = true;
        c->resume_at = 0;
        return;
    }
    if (c->rc == RC_OK) {
        publish(c);
        for (uint32_t i = 0; i < c->victims_count; i++) {
            c->victims[i].segment->merged_bytes += c->victims[i].live;
        }
        if (c->victims_count == COMPACT_VICTIMS_MAX) {
            w->compacting.look_at = 0;
        }
        w->compacting.finished++;
        w->compacting.copied_bytes += c->file_bytes;
    } else if (segment_awaits_sync(&c->writer, c->rc)) {
        plan_retry(w, &c->plan, copy_resume);
        return;
    } else if (host_error_is_temporary(c->rc)) {
        c->is_put_off = true;  // compact_turn knows the time.
        return;
    }
    plan_end(w, &c->plan);
}

// ---- pace ---------------------------------------------------------------------------------------

static uint64_t average(uint64_t before, uint64_t now)
{
    return before == 0 ? now : (before * 7 + now) / 8;
}

// How long the WAL takes, with and without us.
static void watch_wal(struct store_worker *w, uint64_t now_ns)
{
    struct compacting *k = &w->compacting;
    if (k->watched != 0 && w->completed >= k->watched) {
        const uint64_t took = now_ns - k->watched_at;
        uint64_t *latency = k->job != NULL && !k->job->is_paused ? &k->latency_busy : &k->latency_quiet;
        *latency = average(*latency, took);
        k->watched = 0;
    }
    if (k->watched == 0 && w->submitted > w->completed) {
        k->watched = w->submitted;
        k->watched_at = now_ns;
    }
}

// When the next slice may be written: bytes by rate, and the rate by what the last slice did to the WAL.
// The compactions of a node divide the rate, and together take at most half of the time, however slow the disk is.
static uint64_t next_slice(struct store_worker *w, const struct compaction *c, uint64_t now_ns)
{
    struct compacting *k = &w->compacting;
    const uint64_t max = rate_max(w);
    if (k->latency_busy > 2 * k->latency_quiet + LATENCY_SLACK_NS) {
        k->rate = k->rate / 2 > max / RATE_PARTS ? k->rate / 2 : max / RATE_PARTS;
    } else {
        k->rate = k->rate + k->rate / 4 < max ? k->rate + k->rate / 4 : max;
    }
    k->latency_busy = 0;
    k->rate = k->rate == 0 ? 1 : k->rate;
    const uint64_t running = atomic_load_explicit(&w->store->shared_compactions, memory_order_relaxed);
    const uint64_t took = c->slice_at == 0 ? 0 : min_u64(now_ns - c->slice_at, SLICE_MAX_NS);
    const uint64_t by_rate = (uint64_t)((double)(c->slice_bytes * running) * 1e9 / (double)k->rate);
    return max_u64(c->slice_at + by_rate, now_ns + took * (2 * running - 1));
}

uint64_t compact_turn(struct store_worker *w, uint64_t now_ns)
{
    struct compacting *k = &w->compacting;
    struct compaction *c = k->job;
    if (w->has_failed) {
        return UINT64_MAX;
    }
    if (c == NULL) {
        if (!atomic_load_explicit(&k->shared_is_due, memory_order_relaxed)) {
            return UINT64_MAX;
        }
        compaction_start(w, now_ns);
        return k->job == NULL && atomic_load_explicit(&k->shared_is_due, memory_order_relaxed) ? k->look_at
                                                                                               : UINT64_MAX;
    }
    watch_wal(w, now_ns);
    if (c->is_put_off) {
        plan_end(w, &c->plan);
        k->look_at = now_ns + PUT_OFF_NS;
        return k->look_at;
    }
    if (!c->is_paused) {
        return UINT64_MAX;
    }
    if (c->resume_at == 0) {
        c->resume_at = next_slice(w, c, now_ns);
    }
    if (now_ns < c->resume_at) {
        return c->resume_at;
    }
    c->is_paused = false;
    c->slice_at = now_ns;
    exec_submit(w->exec, &c->job);
    return UINT64_MAX;
}
