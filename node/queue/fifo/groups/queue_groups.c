// SPDX-License-Identifier: Apache-2.0
// The index of message groups (queue_groups.h).
//
// A group's list is linked in one direction. A message that is taken from its middle stays there as
// MEMBER_REMOVED until the head of the list passes it. The head itself is never such a message.
#include "node/queue/fifo/groups/queue_groups.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/steps.h"
#include <stdlib.h>

enum { UNSETTLED_BITS = 28, TRIM_FROM_PLACES = 1024 };
#define BEHIND_REPEATS (1ull << 63)

struct queue_groups *queue_groups_create(void)
{
    struct queue_groups *g = mem_zalloc(sizeof(*g));
    g->state.concurrency = 1;
    map_init_u64(&g->returned);
    map_init_u64(&g->keyless_ranks);
    return g;
}

static void clear(struct queue_groups *g)
{
    uint32_t pos = 0;
    for (struct queue_heap *h; (h = map_next(&g->returned, &pos, NULL, NULL)) != NULL;) {
        queue_heap_clear(h);
        free(h);
    }
    map_deinit(&g->returned);
    queue_members_clear(&g->members);
    queue_group_table_clear(&g->table);
    queue_group_heap_clear(&g->eligible);
    queue_group_heap_clear(&g->expiring);
}

void queue_groups_destroy(struct queue_groups *g)
{
    clear(g);
    map_deinit(&g->keyless_ranks);
    free(g);
}

uint64_t queue_groups_bytes(const struct queue_groups *g)
{
    return sizeof(*g) + queue_members_bytes(&g->members) + queue_group_table_bytes(&g->table) +
           queue_group_heap_bytes(&g->eligible) + queue_group_heap_bytes(&g->expiring) +
           g->returned_count * sizeof(struct queue_heap_item);
}

static struct queue_group *group_of(const struct queue_groups *g, const struct queue_member *m)
{
    return &g->table.items[queue_member_group(m)];
}

const struct queue_group *queue_groups_of(const struct queue_groups *g, uint64_t index)
{
    const struct queue_member *m = queue_members_find(&g->members, index);
    return m ? group_of(g, m) : NULL;
}

bool queue_groups_is_full(const struct queue_groups *g, uint64_t fingerprint, uint32_t max_length)
{
    const bool has_room = g->table.count < QUEUE_GROUPS_MAX - 1;
    if (max_length == 0 && has_room) {
        return false;
    }
    const uint32_t group = queue_group_find(&g->table, fingerprint);
    if (group == 0) {
        return !has_room;
    }
    return max_length > 0 && g->table.items[group].ready >= max_length;
}

// ---- whose turn it is ----

struct queue_group_rank queue_groups_rank(const struct queue_groups *g, uint32_t priority, uint64_t unsettled,
                                          uint64_t index, uint64_t turn)
{
    const uint64_t by_priority = (uint64_t)(QUEUE_PRIORITIES_CLASSIC - 1 - priority) << UNSETTLED_BITS;
    if (!g->state.is_fair) {
        return (struct queue_group_rank){by_priority, BEHIND_REPEATS | index};
    }
    return (struct queue_group_rank){by_priority | min_u64(unsettled, (1u << UNSETTLED_BITS) - 1),
                                     BEHIND_REPEATS | turn};
}

// `m` is NULL if the group has no ready message.
static void note_next(struct queue_groups *g, uint32_t number, const struct queue_member *m)
{
    struct queue_group *group = &g->table.items[number];
    const uint64_t index = m ? queue_ref_index(m->ref) : 0;
    group->next = index & QUEUE_MEMBER_LINK_MAX;
    group->next_priority = m ? m->priority : 0;
    if (m && m->expires_at != 0) {
        // The deadline and the index together have more bits than either half of a rank.
        const uint64_t at = m->expires_at;
        queue_group_heap_set(&g->expiring, number,
                             (struct queue_group_rank){at >> 16, (at & 0xffff) << 43 | index});
    } else {
        queue_group_heap_remove(&g->expiring, number);
    }
}

void queue_groups_refresh(struct queue_groups *g, uint32_t number)
{
    struct queue_group *group = &g->table.items[number];
    uint64_t next = group->head, rank = 0;
    if (group->has_returned) {
        const struct queue_heap *h = map_get(&g->returned, number);
        next = queue_ref_index(h->items[0].message.ref);
        rank = h->items[0].key;
    }
    if (next != group->next) {
        note_next(g, number, next != 0 ? queue_members_find(&g->members, next) : NULL);
    }
    const bool is_eligible = next != 0 && group->unsettled < g->state.concurrency;
    g->blocked -= group->blocked;
    group->blocked = is_eligible ? 0 : group->ready;
    g->blocked += group->blocked;
    if (is_eligible && group->has_returned && g->state.repeats_first) {
        queue_group_heap_set(&g->eligible, number, (struct queue_group_rank){0, rank});
    } else if (is_eligible) {
        queue_group_heap_set(&g->eligible, number,
                             queue_groups_rank(g, group->next_priority, group->unsettled, next, group->turn));
    } else {
        queue_group_heap_remove(&g->eligible, number);
    }
    if (group->ready == 0 && group->unsettled == 0 && group->scheduled == 0) {
        queue_group_remove(&g->table, number);
    }
}

void queue_groups_set_mode(struct queue_groups *g, bool is_fair, uint32_t concurrency)
{
    if (g->state.is_fair == is_fair && g->state.concurrency == concurrency) {
        return;
    }
    g->state.is_fair = is_fair;
    g->state.concurrency = concurrency;
    steps_add(g->table.len);
    for (uint32_t i = 1; i < g->table.len; i++) {
        if (g->table.items[i].fingerprint != 0) {
            queue_groups_refresh(g, i);
        }
    }
}

void queue_groups_put_repeats_first(struct queue_groups *g)
{
    if (g->state.repeats_first) {
        return;
    }
    g->state.repeats_first = true;
    steps_add(map_count(&g->returned));
    uint32_t pos = 0;
    for (uint64_t number; map_next(&g->returned, &pos, &number, NULL) != NULL;) {
        queue_groups_refresh(g, (uint32_t)number);
    }
}

static const struct queue_member *next_of_first(const struct queue_groups *g,
                                                const struct queue_group_heap *h)
{
    return h->count > 0 ? queue_members_find(&g->members, g->table.items[h->items[0].group].next) : NULL;
}

const struct queue_member *queue_groups_next(const struct queue_groups *g, struct queue_group_rank *rank)
{
    if (g->eligible.count > 0) {
        *rank = (struct queue_group_rank){g->eligible.items[0].major, g->eligible.items[0].minor};
    }
    return next_of_first(g, &g->eligible);
}

const struct queue_member *queue_groups_next_to_expire(const struct queue_groups *g)
{
    return next_of_first(g, &g->expiring);
}

// ---- the life of a member ----

// Counts a member into its state with 1, or out of it with -1.
static void count(struct queue_groups *g, const struct queue_member *m, int sign)
{
    struct queue_group *group = group_of(g, m);
    const uint32_t small = (uint32_t)sign;
    const uint64_t large = (uint64_t)(int64_t)sign;
    if (queue_member_is_ready(m)) {
        group->ready += small;
        g->ready += large;
        g->by_priority[m->priority] += small;
        g->returned_count += m->state == MEMBER_RETURNED ? large : 0;
    } else if (m->state == MEMBER_UNSETTLED) {
        group->unsettled += small;
        g->unsettled += large;
    } else if (m->state == MEMBER_SCHEDULED) {
        group->scheduled += small;
        g->scheduled += large;
    }
}

static struct queue_member *move(struct queue_groups *g, uint64_t index, enum queue_member_state next)
{
    count(g, queue_members_change(&g->members, index), -1);
    struct queue_member *m = queue_members_set_state(&g->members, index, next);
    count(g, m, 1);
    return m;
}

// A deadline beyond the year 4000 is none.
static void set_deadline(struct queue_member *m, uint64_t expires_at)
{
    m->expires_at = (expires_at <= QUEUE_MEMBER_TIME_MAX ? expires_at : 0) & QUEUE_MEMBER_TIME_MAX;
}

void queue_groups_add(struct queue_groups *g, uint64_t fingerprint, queue_ref ref, uint32_t priority)
{
    uint32_t number = queue_group_find(&g->table, fingerprint);
    if (number == 0) {
        number = queue_group_add(&g->table, fingerprint);
    }
    struct queue_member m = {.ref = ref, .priority = priority & 0xff, .state = MEMBER_SCHEDULED};
    queue_member_set_group(&m, number);
    queue_members_append(&g->members, m);
    count(g, &m, 1);
}

void queue_groups_link(struct queue_groups *g, uint64_t index)
{
    struct queue_member *m = move(g, index, MEMBER_QUEUED);
    struct queue_group *group = group_of(g, m);
    m->link = 0;
    if (group->head == 0) {
        group->head = index & QUEUE_MEMBER_LINK_MAX;
    } else {
        queue_members_change(&g->members, group->tail)->link = index & QUEUE_MEMBER_LINK_MAX;
    }
    group->tail = index;
}

// Before a scheduled member takes its place in its group.
static uint32_t join(struct queue_groups *g, const struct queue_member *m)
{
    assert(m->state == MEMBER_SCHEDULED);
    struct queue_group *group = group_of(g, m);
    if (group->ready == 0 && group->unsettled == 0) {
        group->turn = ++g->state.turns;
        group->is_reordered = false;
    }
    return queue_member_group(m);
}

void queue_groups_note_due(struct queue_groups *g, uint64_t index)
{
    const struct queue_member *m = queue_members_find(&g->members, index);
    if (m) {
        group_of(g, m)->is_reordered = true;
    }
}

void queue_groups_unsettle(struct queue_groups *g, uint64_t index)
{
    move(g, index, MEMBER_UNSETTLED);
}

void queue_groups_append(struct queue_groups *g, uint64_t index, uint64_t expires_at)
{
    struct queue_member *m = queue_members_change(&g->members, index);
    const uint32_t number = join(g, m);
    set_deadline(m, expires_at);
    queue_groups_link(g, index);
    queue_groups_refresh(g, number);
}

void queue_groups_hold(struct queue_groups *g, uint64_t index)
{
    const uint32_t number = join(g, queue_members_change(&g->members, index));
    move(g, index, MEMBER_UNSETTLED)->link = ++g->state.ranks & QUEUE_MEMBER_LINK_MAX;
    g->table.items[number].turn = ++g->state.turns;
    queue_groups_refresh(g, number);
}

static void pass_head(struct queue_groups *g, struct queue_group *group, uint64_t next)
{
    while (next != 0) {
        const struct queue_member *m = queue_members_find(&g->members, next);
        if (m->state != MEMBER_REMOVED) {
            break;
        }
        const uint64_t removed = next;
        next = m->link;
        queue_members_erase(&g->members, removed);
    }
    group->head = next & QUEUE_MEMBER_LINK_MAX;
}

static void forget_empty_heap(struct queue_groups *g, uint32_t number, struct queue_heap *h)
{
    if (h->count == 0) {
        map_remove(&g->returned, number);
        queue_heap_clear(h);
        free(h);
        g->table.items[number].has_returned = false;
    }
}

static uint32_t position_in(const struct queue_heap *h, uint64_t index)
{
    uint32_t at = 0;
    while (queue_ref_index(h->items[at].message.ref) != index) {
        at++;
        assert(at < h->count);
    }
    return at;
}

uint32_t queue_groups_failures(const struct queue_groups *g, uint64_t index)
{
    const struct queue_member *m = queue_members_find(&g->members, index);
    if (m->state != MEMBER_RETURNED) {
        return 0;
    }
    const struct queue_heap *h = map_get(&g->returned, queue_member_group(m));
    return h->items[position_in(h, index)].message.failed;
}

static struct queue_returned take_returned(struct queue_groups *g, uint32_t number, uint64_t index)
{
    struct queue_heap *h = map_get(&g->returned, number);
    const struct queue_returned m = queue_heap_take(h, position_in(h, index));
    forget_empty_heap(g, number, h);
    return m;
}

struct queue_returned queue_groups_take(struct queue_groups *g, uint64_t index, bool is_delivery)
{
    const struct queue_member m = *queue_members_change(&g->members, index);
    assert(queue_member_is_ready(&m));
    const uint32_t number = queue_member_group(&m);
    struct queue_group *group = &g->table.items[number];
    assert(!is_delivery || index == group->next || m.state == MEMBER_RETURNED);
    struct queue_returned taken = {.ref = m.ref};
    if (m.state == MEMBER_RETURNED) {
        taken = take_returned(g, number, index);
        move(g, index, MEMBER_UNSETTLED);
    } else if (index == group->head) {
        move(g, index, MEMBER_UNSETTLED)->link = ++g->state.ranks & QUEUE_MEMBER_LINK_MAX;
        pass_head(g, group, m.link);
    } else {
        move(g, index, MEMBER_REMOVED);
    }
    taken.terms.expires_at = m.expires_at;
    taken.terms.level = (m.priority + 1u) & 0x1ff;
    if (is_delivery) {
        group->turn = ++g->state.turns;
    }
    queue_groups_refresh(g, number);
    return taken;
}

void queue_groups_push_returned(struct queue_groups *g, struct queue_returned m)
{
    const struct queue_member *member = move(g, queue_ref_index(m.ref), MEMBER_RETURNED);
    const uint32_t number = queue_member_group(member);
    if (!g->table.items[number].has_returned) {
        g->table.items[number].has_returned = true;
        map_put(&g->returned, number, mem_zalloc(sizeof(struct queue_heap)));
    }
    queue_heap_push(map_get(&g->returned, number), member->link, m);
}

bool queue_groups_put_back(struct queue_groups *g, struct queue_returned m)
{
    const uint64_t index = queue_ref_index(m.ref);
    const struct queue_member *member = queue_members_find(&g->members, index);
    if (!member || member->state != MEMBER_UNSETTLED) {
        return false;
    }
    const uint32_t number = queue_member_group(member);
    set_deadline(queue_members_change(&g->members, index), m.terms.expires_at);
    queue_groups_push_returned(g, m);
    queue_groups_refresh(g, number);
    return true;
}

bool queue_groups_leave(struct queue_groups *g, uint64_t index)
{
    const struct queue_member *m = queue_members_find(&g->members, index);
    if (m && (m->state == MEMBER_UNSETTLED || m->state == MEMBER_SCHEDULED)) {
        const uint32_t number = queue_member_group(m);
        count(g, m, -1);
        queue_members_erase(&g->members, index);
        queue_groups_refresh(g, number);
    }
    return m != NULL;
}

// ---- many members at once ----

// The items that stay are pushed again in place: a push never writes beyond the item that was just read.
void queue_groups_filter_returned(struct queue_groups *g, bool (*take)(void *ctx, queue_ref ref), void *ctx)
{
    uint32_t pos = 0;
    uint64_t number;
    for (struct queue_heap *h; (h = map_next(&g->returned, &pos, &number, NULL)) != NULL;) {
        const uint32_t before = h->count;
        h->count = 0;
        for (uint32_t i = 0; i < before; i++) {
            const struct queue_heap_item item = h->items[i];
            if (take(ctx, item.message.ref)) {
                count(g, queue_members_find(&g->members, queue_ref_index(item.message.ref)), -1);
                queue_members_erase(&g->members, queue_ref_index(item.message.ref));
            } else {
                queue_heap_push(h, item.key, item.message);
            }
        }
        if (h->count < before) {
            forget_empty_heap(g, (uint32_t)number, h);
            queue_groups_refresh(g, (uint32_t)number);
        }
    }
}

// Returns the group's new number. The old table remembers it in place of the group's children.
static uint32_t copy_group(struct queue_groups *to, struct queue_groups *from, uint32_t number,
                           bool keeps_ready)
{
    struct queue_group *old = &from->table.items[number];
    if (old->fingerprint == 0) {
        return old->children[0];
    }
    const uint32_t next = queue_group_add(&to->table, old->fingerprint);
    struct queue_group *group = &to->table.items[next];
    group->turn = old->turn;
    group->is_reordered = old->is_reordered;
    if (keeps_ready) {
        group->head = old->head;
        group->tail = old->tail;
        group->has_returned = old->has_returned;
    }
    if (group->has_returned) {
        map_put(&to->returned, next, map_remove(&from->returned, number));
    }
    old->fingerprint = 0;
    old->children[0] = next;
    return next;
}

// Builds the index again in as little memory as it needs.
static void rebuild(struct queue_groups *g, bool keeps_ready)
{
    steps_add(g->members.count / 2);
    struct queue_groups old = *g;
    *g = (struct queue_groups){.state = old.state, .keyless_ranks = old.keyless_ranks};
    map_init_u64(&g->returned);
    struct queue_members_cursor at = {0};
    for (const struct queue_member *m; (m = queue_members_next(&old.members, &at)) != NULL;) {
        if (keeps_ready || m->state == MEMBER_UNSETTLED || m->state == MEMBER_SCHEDULED) {
            struct queue_member copy = *m;
            queue_member_set_group(&copy, copy_group(g, &old, queue_member_group(m), keeps_ready));
            queue_members_append(&g->members, copy);
            count(g, &copy, 1);
        }
    }
    for (uint32_t i = 1; i < g->table.len; i++) {
        queue_groups_refresh(g, i);
    }
    clear(&old);
}

void queue_groups_purge(struct queue_groups *g, void (*each)(void *ctx, queue_ref ref), void *ctx)
{
    struct queue_members_cursor at = {0};
    for (const struct queue_member *m; each && (m = queue_members_next(&g->members, &at)) != NULL;) {
        if (queue_member_is_ready(m)) {
            each(ctx, m->ref);
        }
    }
    rebuild(g, false);
}

void queue_groups_trim(struct queue_groups *g)
{
    const uint32_t places = max_u32(g->table.len, g->members.cap);
    if (places >= TRIM_FROM_PLACES && g->members.count < places / 16) {
        rebuild(g, true);
    }
}

void queue_groups_retime(struct queue_groups *g, struct queue_retiming *t)
{
    struct queue_members_cursor at = {0};
    for (const struct queue_member *m; (m = queue_members_next(&g->members, &at)) != NULL;) {
        const uint64_t deadline =
            queue_member_is_ready(m) ? t->deadline(t, queue_ref_index(m->ref), m->expires_at) : m->expires_at;
        if (deadline != m->expires_at) {
            struct queue_member *changed = queue_members_change(&g->members, queue_ref_index(m->ref));
            set_deadline(changed, deadline);
            if (group_of(g, changed)->next == queue_ref_index(changed->ref)) {
                note_next(g, queue_member_group(changed), changed);
            }
        }
    }
    steps_add(g->members.count);
}

// ---- invariant ----

static void check_group(const struct queue_groups *g, uint32_t number)
{
    const struct queue_group *group = &g->table.items[number];
    const struct queue_heap *returned = map_get(&g->returned, number);
    assert(queue_group_find(&g->table, group->fingerprint) == number);
    assert(group->ready > 0 || group->unsettled > 0 || group->scheduled > 0);
    assert((returned != NULL) == group->has_returned);
    uint32_t ready = returned ? returned->count : 0;
    for (uint64_t index = group->head; index != 0;) {
        const struct queue_member *m = queue_members_find(&g->members, index);
        assert(m && queue_member_group(m) == number);
        assert(m->state == MEMBER_QUEUED || (m->state == MEMBER_REMOVED && index != group->head));
        assert(m->link != 0 || index == group->tail);
        ready += m->state == MEMBER_QUEUED;
        index = m->link;
    }
    assert(ready == group->ready);
    assert((ready > 0) == (group->next != 0));
    assert(group->blocked == (group->unsettled < g->state.concurrency ? 0 : ready));
}

void queue_groups_check(const struct queue_groups *g)
{
    uint64_t ready = 0, unsettled = 0, scheduled = 0, blocked = 0, eligible = 0;
    for (uint32_t i = 1; i < g->table.len; i++) {
        const struct queue_group *group = &g->table.items[i];
        if (group->fingerprint != 0) {
            check_group(g, i);
            ready += group->ready;
            unsettled += group->unsettled;
            scheduled += group->scheduled;
            blocked += group->blocked;
            eligible += group->ready > 0 && group->blocked == 0;
        }
    }
    assert(ready == g->ready);
    assert(unsettled == g->unsettled);
    assert(scheduled == g->scheduled);
    assert(blocked == g->blocked);
    assert(eligible == g->eligible.count);
    assert(ready + unsettled + scheduled <= g->members.count);
}
