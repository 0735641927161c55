// SPDX-License-Identifier: Apache-2.0
// Message groups in a view (queue_group_lane.h).
#include "node/queue/fifo/queue_group_lane.h"
#include "node/base/minmax.h"
#include "node/queue/fifo/queue_view.h"
#include <stdlib.h>

struct aside {
    uint64_t order;  // The rank of a message that was delivered, or DUE_LATER plus the time when one is due.
    struct queue_viewed message;
};
#define DUE_LATER (1ull << 63)

uint64_t queue_group_lane_after(const struct queue_fsm *f, const struct queue_scan_options *o)
{
    const struct queue_groups *g = queue_fsm_extra(f)->groups;
    if (g && o->has_group && o->group == 0) {  // Earlier messages are not in the keyless group.
        return max_u64(o->after, g->state.began_index);
    }
    return o->after;
}

bool queue_group_lane_admits(struct queue_group_lane *l, const struct queue_fsm *f,
                             const struct queue_scan_options *o, struct queue_viewed *m)
{
    const struct queue_groups *g = queue_fsm_extra(f)->groups;
    if (!g || (!o->has_group && !o->keeps_group_order) || m->state == QUEUE_IS_DEAD_LETTER) {
        return !o->has_group;
    }
    const struct queue_member *member = queue_members_find(&g->members, queue_ref_index(m->ref));
    const struct queue_group *group = member ? &g->table.items[queue_member_group(member)] : NULL;
    if (o->has_group) {
        return (group ? group->fingerprint : 0) == o->group;
    }
    if (!member) {
        return true;
    }
    if (member->state == MEMBER_UNSETTLED && m->state == QUEUE_IS_DELAYED && m->acquired == 0) {
        m->acquired = 1;  // A restore has reset its count, by which the next one would know it as a retry.
    }
    const bool is_scheduled = member->state == MEMBER_SCHEDULED;
    if (is_scheduled || group->is_reordered) {
        const struct aside item = {is_scheduled ? DUE_LATER | m->due_at : member->link, *m};
        buf_bytes(&l->aside, &item, sizeof(item));
    }
    return !is_scheduled && !group->is_reordered;
}

static struct queue_viewed viewed_of(const struct queue_member *m)
{
    return (struct queue_viewed){.ref = m->ref, .expires_at = m->expires_at, .state = QUEUE_IS_READY};
}

static int by_order(const void *a, const void *b)
{
    const struct aside *x = a, *y = b;
    if (x->order != y->order) {
        return x->order < y->order ? -1 : 1;
    }
    return queue_ref_index(x->message.ref) < queue_ref_index(y->message.ref) ? -1 : 1;
}

static void set_list_aside(struct queue_group_lane *l, const struct queue_groups *g, uint32_t group)
{
    if (!l->is_aside) {
        l->is_aside = mem_zalloc(g->table.len);
    }
    l->is_aside[group] = true;
    for (uint64_t index = g->table.items[group].head; index != 0;) {
        const struct queue_member *m = queue_members_find(&g->members, index);
        const struct aside item = {.message = viewed_of(m)};
        buf_bytes(&l->aside, &item, m->state == MEMBER_QUEUED ? sizeof(item) : 0);
        index = m->link;
    }
}

// First come those that were delivered, then the lists, and then those that are not due yet.
static void order_aside(struct queue_group_lane *l, const struct queue_groups *g)
{
    struct buf found = l->aside;
    struct aside *items = (struct aside *)(void *)found.ptr;
    const size_t count = found.len / sizeof(*items);
    if (count > 0) {
        qsort(items, count, sizeof(*items), by_order);
    }
    l->aside = (struct buf){0};
    size_t at = 0;
    for (; at < count && items[at].order < DUE_LATER; at++) {
        buf_bytes(&l->aside, &items[at], sizeof(*items));
    }
    for (uint32_t i = 1; i < g->table.len; i++) {
        if (g->table.items[i].is_reordered) {
            set_list_aside(l, g, i);
        }
    }
    for (; at < count; at++) {
        buf_bytes(&l->aside, &items[at], sizeof(*items));
    }
    buf_deinit(&found);
}

static bool gives(const struct queue_group_lane *l, const struct queue_member *m)
{
    const uint32_t group = queue_member_group(m);
    return m->state == MEMBER_QUEUED && (l->only_group == 0 || group == l->only_group) &&
           !(l->is_aside && l->is_aside[group]);
}

static void advance(struct queue_group_lane *l)
{
    do {
        l->head = queue_members_next(&l->members, &l->at);
    } while (l->head && !gives(l, l->head));
}

uint64_t queue_group_lane_open(struct queue_group_lane *l, const struct queue_fsm *f,
                               const struct queue_scan_options *o,
                               void (*add)(const void *ctx, struct queue_returned m), const void *ctx)
{
    const struct queue_groups *g = queue_fsm_extra(f)->groups;
    if (!g) {
        return 0;
    }
    uint32_t pos = 0;
    for (const struct queue_heap *h; (h = map_next(&g->returned, &pos, NULL, NULL)) != NULL;) {
        for (uint32_t i = 0; i < h->count; i++) {
            struct queue_returned m = h->items[i].message;
            m.terms.expires_at = queue_members_find(&g->members, queue_ref_index(m.ref))->expires_at;
            add(ctx, m);
        }
    }
    l->only_group = o->has_group && o->group != 0 ? queue_group_find(&g->table, o->group) : 0;
    if (!(o->states >> QUEUE_IS_READY & 1) || (o->has_group && l->only_group == 0)) {
        return 0;
    }
    if (o->keeps_group_order) {
        order_aside(l, g);
    }
    queue_members_freeze(&g->members, &l->members);
    l->at = queue_members_after(&l->members, o->after);
    advance(l);
    return g->ready + l->aside.len / sizeof(struct aside);
}

void queue_group_lane_pop(struct queue_group_lane *l, struct queue_viewed *out)
{
    *out = viewed_of(l->head);
    advance(l);
}

bool queue_group_lane_pop_aside(struct queue_group_lane *l, struct queue_viewed *out)
{
    if (l->aside_at == l->aside.len) {
        return false;
    }
    *out = ((const struct aside *)(const void *)(l->aside.ptr + l->aside_at))->message;
    l->aside_at += sizeof(struct aside);
    return true;
}

void queue_group_lane_close(struct queue_group_lane *l)
{
    queue_members_clear(&l->members);
    free(l->is_aside);
    buf_deinit(&l->aside);
}
