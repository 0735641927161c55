// SPDX-License-Identifier: Apache-2.0
// A worker's two questions: is its copy current, and is every other copy as current as its own?
//
// The standing leases answer both (lease.h), and read barriers stand in for a missing lease
// (node/base/gate.h). The only member of a cluster needs no lease. There a worker notes what it has answered,
// and the others compare.
#include "metastore/metastore_internal.h"
#include "metastore/visible.h"
#include "node/base/minmax.h"

// ---- what worker 0 publishes ----

void current_log_ends(void *ctx, uint64_t last)
{
    struct metastore *m = ctx;
    atomic_store(&m->shared_log_end, last);
}

static void raise_answered(struct metastore *m, uint64_t index)
{
    uint64_t known = atomic_load(&m->shared_answered);
    while (index > known && !atomic_compare_exchange_weak(&m->shared_answered, &known, index)) {
    }
}

// This runs in every turn. A node that joins needs several turns of this one before it can answer a client.
void current_note_status(struct metastore *m, const struct consensus_status *status)
{
    const bool is_alone =
        m->uses_leases && status->role == ROLE_LEADER && status->is_ready && status->config->count == 1;
    if (is_alone != atomic_load(&m->shared_is_alone)) {
        raise_answered(m, status->commit);
        atomic_store(&m->shared_is_alone, is_alone);
    }
    const bool sees_majority = requests_have_majority(m, status->config);
    if (sees_majority != atomic_load(&m->shared_sees_majority)) {
        atomic_store(&m->shared_sees_majority, sees_majority);
    }
}

// ---- what the workers have seen ----

uint64_t current_seen_by_all(const struct metastore *m)
{
    uint64_t seen = UINT64_MAX;
    for (uint32_t i = 0; i < m->config.workers; i++) {
        seen = min_u64(seen, atomic_load(&m->workers[i].shared_seen));
    }
    return seen;
}

void current_feed_begins(struct worker *w, const struct feed *f)
{
    w->is_whole &= !f->is_load;
    w->knows_leases |= w->m->uses_leases && !f->is_below_floor;
    if (f->changes.len > 0 || f->level > w->level) {
        w->changed = (struct change_mark){.index = f->index, .at = metastore_now(w->m)};
    }
    if (f->is_load) {
        w->loaded = w->changed;
    }
}

static void pass_late_barrier(struct worker *w)
{
    if (w->late_index != 0 && w->late_index <= w->seen) {
        w->late_index = 0;
        gate_barrier_passed_late(&w->gate, w->late_barrier);
    }
}

void current_feed_ends(struct worker *w)
{
    struct metastore *m = w->m;
    w->is_whole = w->is_loaded;
    const uint64_t before = atomic_exchange(&w->shared_seen, w->seen);
    // Worker 0 is told of changes just before its turn.
    if (w->number != 0 && w->knows_leases && !atomic_load(&m->shared_is_alone) &&
        current_seen_by_all(m) > before) {
        metastore_wake(m);
    }
    pass_late_barrier(w);
}

// ---- the gate ----

bool metastore_holds_lease(struct metastore *m, uint32_t worker)
{
    return m->workers[worker].is_whole && metastore_now(m) < atomic_load(&m->shared_lease_until);
}

static bool is_current(void *ctx)
{
    const struct worker *w = ctx;
    struct metastore *m = w->m;
    if (atomic_load(&m->shared_is_alone)) {
        return w->is_whole && w->seen >= atomic_load(&m->shared_answered);
    }
    return metastore_holds_lease(m, w->number);
}

bool metastore_is_proven_current(struct metastore *m, uint32_t worker)
{
    struct worker *w = &m->workers[worker];
    const bool is_alone = atomic_load(&m->shared_is_alone);
    return is_current(w) && w->seen >= atomic_load(is_alone ? &m->shared_applied : &m->shared_log_end);
}

static bool is_known_behind(void *ctx)
{
    const struct worker *w = ctx;
    return !metastore_is_current(w->m, w->number);
}

static bool sees_majority(void *ctx)
{
    const struct worker *w = ctx;
    return atomic_load(&w->m->shared_sees_majority);
}

static void on_barrier(void *ctx, const struct meta_result *result)
{
    const struct request *r = ctx;
    struct worker *w = &r->m->workers[r->worker];
    if (result->rc != RC_OK && w->late_index == 0) {
        w->late_index = r->wait_index;
        w->late_barrier = w->gate.barrier;
    }
    gate_barrier_done(&w->gate, result->rc);
    pass_late_barrier(w);
}

static void start_barrier(void *ctx, uint32_t timeout_ms)
{
    const struct worker *w = ctx;
    struct request *r = request_create(w->m, w->number, REQUEST_FENCE, timeout_ms, on_barrier, NULL);
    r->ctx = r;
    r->proof = w->gate.is_strict ? PROOF_BY_MAJORITY : PROOF_BY_LEASE;
    request_hand_over(w->m, r);
}

static void on_side_barrier(void *gate, const struct meta_result *result)
{
    gate_side_barrier_done(gate, result->rc);
}

static void start_side_barrier(void *ctx, uint32_t timeout_ms)
{
    struct worker *w = ctx;
    struct request *r = request_create(w->m, w->number, REQUEST_FENCE, timeout_ms, on_side_barrier, &w->gate);
    r->proof = PROOF_BY_LEASE;
    request_hand_over(w->m, r);
}

void current_init(struct metastore *m, uint32_t worker)
{
    struct worker *w = &m->workers[worker];
    w->m = m;
    w->number = worker;
    gate_init(&w->gate, &(struct gate_source){.is_current = is_current,
                                              .is_known_behind = is_known_behind,
                                              .sees_majority = sees_majority,
                                              .start = start_barrier,
                                              .start_side = start_side_barrier,
                                              .ctx = w,
                                              .clock = m->config.clock});
}

struct gate *metastore_gate(struct metastore *m, uint32_t worker)
{
    return &m->workers[worker].gate;
}

// The answer is posted, because thousands may have waited for one barrier.
static void on_caught_up(struct gate_wait *wait)
{
    struct request *r = container_of(wait, struct request, at_gate);
    r->result.rc = gate_trouble(metastore_gate(r->m, r->worker));
    r->m->config.post(r->m->config.post_ctx, r->worker, request_answer, r);
}

void metastore_catch_up(struct metastore *m, uint32_t worker, meta_done_fn *done, void *ctx)
{
    struct gate *gate = metastore_gate(m, worker);
    struct request *r = request_create(m, worker, REQUEST_FENCE, 0, done, ctx);
    const uint64_t ticket = gate_enter_by_barrier(gate);
    list_init(&r->at_gate.link);
    if (gate_has_passed(gate, ticket)) {
        on_caught_up(&r->at_gate);
    } else {
        gate_wait(gate, &r->at_gate, ticket, on_caught_up);
    }
}

// ---- answers ----

static bool await_mark(struct metastore *m, uint32_t worker, struct change_mark mark, meta_done_fn *done,
                       void *ctx)
{
    const struct worker *w = &m->workers[worker];
    raise_answered(m, mark.index);
    if (!w->knows_leases || atomic_load(&m->shared_is_alone)) {
        return false;
    }
    const uint64_t deadline = mark.at + LEASE_WAIT_NS;
    if (mark.index <= atomic_load(&m->shared_visible) || metastore_now(m) >= deadline) {
        return false;
    }
    struct request *r = request_create(m, worker, REQUEST_VISIBLE, 0, done, ctx);
    r->wait_index = mark.index;
    r->deadline = deadline;
    if (worker == 0 && m->holder.reported.is_waiting) {
        lease_await_visible(r);  // The leader's notice will cause the next turn.
    } else {
        m->config.post(m->config.post_ctx, 0, lease_await_visible, r);
    }
    return true;
}

bool metastore_await_visible(struct metastore *m, uint32_t worker, meta_done_fn *done, void *ctx)
{
    return await_mark(m, worker, m->workers[worker].changed, done, ctx);
}

// A path has two marks, which it shares with other paths. Neither is older than its last change, so a
// collision can only make an answer wait longer, and only if it affects both.
static void find_marks(struct worker *w, const struct meta_path *p, struct change_mark *marks[2])
{
    uint64_t hash = 0;
    for (uint32_t i = 0; i < p->depth; i++) {
        hash = hash_u64(hash ^ hash_bytes(p->names[i]));
    }
    marks[0] = &w->marks[hash % CHANGE_MARKS];
    marks[1] = &w->marks[hash / CHANGE_MARKS % CHANGE_MARKS];
}

void current_note_change(struct worker *w, const struct meta_path *p)
{
    struct change_mark *marks[2];
    find_marks(w, p, marks);
    *marks[0] = *marks[1] = w->changed;
}

bool metastore_await_entry_visible(struct metastore *m, uint32_t worker, const struct meta_path *p,
                                   meta_done_fn *done, void *ctx)
{
    struct change_mark *marks[2];
    struct worker *w = &m->workers[worker];
    find_marks(w, p, marks);
    const struct change_mark *older = marks[0]->index < marks[1]->index ? marks[0] : marks[1];
    return await_mark(m, worker, older->index > w->loaded.index ? *older : w->loaded, done, ctx);
}
