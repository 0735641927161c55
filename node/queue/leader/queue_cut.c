// SPDX-License-Identifier: Apache-2.0
// Cuts on one worker (node/queue/queue_cut.h).
//
// Both steps only set the cut's state. A queue gets its part when it applies its first command after the
// mark, since until then its state is the one at the mark. So an idle queue costs nothing.
//
// A leader that was deposed without knowing it may lack messages that its successor has confirmed. So a part
// collects arrivals until a read barrier that began after the cut has passed.
#include "node/queue/queue_cut.h"
#include "node/base/units.h"
#include "node/queue/leader/queue_cuts.h"
#include "node/queue/leader/queue_leader.h"
#include <stdlib.h>

// A cut that has collected so many arrivals on one worker, 32 bytes each, gives up the queues that get more.
enum { ARRIVALS_MAX = 1 << 20 };
#define BARRIER_TIMEOUT_NS (3 * NS_PER_S)

enum part_state {
    PART_COLLECTING,
    PART_CLOSING,  // It still collects, and its read barrier is wanted or under way.
    PART_CLOSED,
    PART_GONE,  // It was taken by a scan, or the replica cannot provide it.
};

struct part {
    struct list link;  // In cut->closing, until its read barrier begins.
    struct cut *cut;   // NULL once the part only waits for its read barrier to end.
    struct queue_replica *replica;
    enum part_state state;
    bool is_in_barrier;
    uint32_t arrivals;
    struct queue_contents contents;
};

struct cut {
    struct list link;  // In service->cuts.
    uint64_t token;
    bool is_closed;
    uint32_t arrivals;    // Of all parts.
    struct map parts;     // By group.
    struct list closing;  // part.link
};

static struct cut *cut_find(const struct queue_service *q, uint64_t token)
{
    list_each(item, &q->cuts)
    {
        struct cut *cut = list_entry(item, struct cut, link);
        if (cut->token == token) {
            return cut;
        }
    }
    return NULL;
}

// ---- one queue's part ----

static void part_move(struct part *p, enum part_state next)
{
    assert(next > p->state);
    list_remove(&p->link);
    p->state = next;
}

static void part_give_up(struct part *p)
{
    if (p->state != PART_GONE) {
        part_move(p, PART_GONE);
        queue_view_deinit(&p->contents.view);
        queue_ids_clear(&p->contents.ids);
        queue_ids_clear(&p->contents.doubtful);
        p->cut->arrivals -= p->arrivals;
    }
}

static void part_free(struct part *p)
{
    part_give_up(p);
    p->cut = NULL;
    if (!p->is_in_barrier) {
        free(p);
    }
}

static struct part *part_add(struct cut *cut, struct queue_replica *r, enum part_state state)
{
    struct part *p = mem_zalloc(sizeof(*p));
    list_init(&p->link);
    p->cut = cut;
    p->replica = r;
    p->state = state;
    map_put(&cut->parts, r->group, p);
    if (state == PART_COLLECTING) {
        const struct queue_scan_options all = {.last = UINT64_MAX,
                                               .states =
                                                   ((1u << QUEUE_MESSAGE_STATES) - 1) | QUEUE_SCAN_POISON,
                                               .is_whole = true,
                                               .keeps_group_order = true};
        queue_view_init(&p->contents.view, queue_replica_state(r), &all);
    }
    return p;
}

static void part_close(struct part *p)
{
    struct queue_replica *r = p->replica;
    part_move(p, PART_CLOSED);
    queue_ids_freeze(&queue_fsm_extra(queue_replica_state(r))->ids, &p->contents.ids);
    queue_ids_freeze(&queue_fsm_extra(queue_replica_state(r))->doubtful, &p->contents.doubtful);
    p->contents.now_ms = queue_clock_now(r);
    p->contents.wall_ms = host_time_ms(r->service->config.host);
}

static void on_barrier(void *ctx, enum rc rc)
{
    struct part *p = ctx;
    p->is_in_barrier = false;
    if (!p->cut) {
        free(p);
    } else if (p->state == PART_CLOSING && rc == RC_OK) {
        part_close(p);
    } else if (p->state == PART_CLOSING) {
        part_give_up(p);
    }
}

static void part_collect(struct part *p, const struct queue_arrival *a)
{
    if (p->cut->arrivals == ARRIVALS_MAX) {
        part_give_up(p);
        return;
    }
    p->arrivals++;
    p->cut->arrivals++;
    queue_view_append(&p->contents.view, a, queue_replica_state_stamp(p->replica));
}

// ---- what replicas tell ----

void queue_cuts_applying(struct queue_replica *r)
{
    list_each(item, &r->service->cuts)
    {
        struct cut *cut = list_entry(item, struct cut, link);
        struct part *p = map_get(&cut->parts, r->group);
        if (!p) {
            p = part_add(cut, r, r->leading ? PART_COLLECTING : PART_GONE);
        }
        if (cut->is_closed && p->state == PART_COLLECTING) {
            part_move(p, PART_CLOSING);
            list_add_tail(&cut->closing, &p->link);
            r->service->wants_turn = true;
        }
    }
}

void queue_cuts_applied(struct queue_replica *r, const struct queue_effects *fx)
{
    if (fx->arrival.ref == 0) {
        return;
    }
    list_each(item, &r->service->cuts)
    {
        struct part *p = map_get(&list_entry(item, struct cut, link)->parts, r->group);
        if (p->state < PART_CLOSED) {
            part_collect(p, &fx->arrival);
        }
    }
}

void queue_cuts_lead_stop(struct queue_replica *r)
{
    list_each(item, &r->service->cuts)
    {
        struct part *p = map_get(&list_entry(item, struct cut, link)->parts, r->group);
        if (p) {
            part_give_up(p);
        }
    }
}

void queue_cuts_restoring(struct queue_replica *r)
{
    assert(!r->leading);
    queue_cuts_applying(r);
}

void queue_cuts_forget(struct queue_replica *r)
{
    list_each(item, &r->service->cuts)
    {
        struct part *p = map_remove(&list_entry(item, struct cut, link)->parts, r->group);
        if (p) {
            part_free(p);
        }
    }
}

void queue_cuts_turn(struct queue_service *q)
{
    list_each(item, &q->cuts)
    {
        struct cut *cut = list_entry(item, struct cut, link);
        while (!list_is_empty(&cut->closing)) {
            struct part *p = list_entry(cut->closing.next, struct part, link);
            assert(p->state == PART_CLOSING);
            list_remove(&p->link);
            p->is_in_barrier = true;
            q->wants_turn = true;
            group_read_barrier(p->replica->handle, BARRIER_TIMEOUT_NS, on_barrier, p);
        }
    }
}

uint64_t queue_cuts_pin(const struct queue_replica *r, struct queue_snapshot *snapshot)
{
    uint64_t count = 0;
    list_each(item, &r->service->cuts)
    {
        const struct part *p = map_get(&list_entry(item, struct cut, link)->parts, r->group);
        if (!p || p->state == PART_GONE) {
            continue;
        }
        count += p->contents.view.count;
        if (snapshot) {
            queue_view_pin(&p->contents.view, snapshot);
        }
    }
    return count;
}

enum rc queue_cut_take(struct queue_replica *r, uint64_t token, struct queue_contents *out)
{
    assert(r->leading);
    struct cut *cut = cut_find(r->service, token);
    if (!cut || !cut->is_closed) {
        return RC_STALE;
    }
    struct part *p = map_get(&cut->parts, r->group);
    const bool has_changed = p != NULL;
    if (!p) {
        p = part_add(cut, r, PART_COLLECTING);
    }
    if (p->state == PART_GONE) {
        return RC_STALE;
    }
    if (p->state != PART_CLOSED) {
        part_close(p);
    }
    *out = p->contents;
    out->has_changed = has_changed;
    p->contents = (struct queue_contents){0};
    part_give_up(p);
    return RC_OK;
}

// ---- the steps ----

void queue_cut_mark(struct queue_service *q, uint64_t token)
{
    assert(token != 0);
    assert(!cut_find(q, token));
    struct cut *cut = mem_zalloc(sizeof(*cut));
    cut->token = token;
    map_init_u64(&cut->parts);
    list_init(&cut->closing);
    list_add_tail(&q->cuts, &cut->link);
}

void queue_cut_close(struct queue_service *q, uint64_t token)
{
    struct cut *cut = cut_find(q, token);
    if (cut) {
        cut->is_closed = true;
    }
}

static void cut_free(struct cut *cut)
{
    uint32_t pos = 0;
    for (struct part *p; (p = map_next(&cut->parts, &pos, NULL, NULL)) != NULL;) {
        part_free(p);
    }
    assert(cut->arrivals == 0);
    map_deinit(&cut->parts);
    list_remove(&cut->link);
    free(cut);
}

void queue_cut_release(struct queue_service *q, uint64_t token)
{
    struct cut *cut = cut_find(q, token);
    if (!cut) {
        return;
    }
    uint32_t pos = 0;
    for (const struct part *p; (p = map_next(&cut->parts, &pos, NULL, NULL)) != NULL;) {
        if (p->state != PART_GONE && p->contents.view.count > 0) {
            queue_lead_unpinned(p->replica);
        }
    }
    cut_free(cut);
}

void queue_cuts_destroy(struct queue_service *q)
{
    while (!list_is_empty(&q->cuts)) {
        cut_free(list_entry(q->cuts.next, struct cut, link));
    }
}
