// SPDX-License-Identifier: Apache-2.0
// Message groups in the state machine (docs/reference/message-groups.md).
//
// Messages with a key are in the index (queue_groups.h), and count in `ready_count` and `ready_bytes` like
// all others. The ordinary lists hold the keyless group, and the earlier messages, which were there before
// the groups were turned on. This file chooses between the head of those lists and the group whose turn it
// is.
//
// The index exists while the settings ask for groups or a message still has one. After the settings have
// ended, the remaining groups keep their last mode.
#include "node/base/minmax.h"
#include "node/queue/fifo/queue_fsm_parts.h"
#include "node/queue/fifo/queue_groups.h"
#include "node/queue/group_key.h"

// A command expires at most this many messages of groups. The leader goes on ticking while more are due.
enum { EXPIRE_PER_COMMAND = 256, EXPIRE_PER_TICK = 8192 };

enum source { FROM_NOWHERE, FROM_RETURNS, FROM_REQUEUED, FROM_BUCKET, FROM_GROUP };

// The first message of one of the lists.
struct head {
    enum source source;
    uint32_t priority;
    queue_ref ref;
    uint64_t expires_at;
};

static void decrease(uint64_t *count, uint64_t by)
{
    *count = *count > by ? *count - by : 0;
}

// ---- counts ----

uint64_t queue_fsm_blocked(const struct queue_fsm *f)
{
    const struct queue_groups *g = queue_fsm_groups(f);
    return g ? g->blocked : 0;
}

uint64_t queue_fsm_grouped_ready(const struct queue_fsm *f)
{
    const struct queue_groups *g = queue_fsm_groups(f);
    return g ? g->ready : 0;
}

static uint64_t keyless_unsettled(const struct queue_fsm *f)
{
    return f->unacked_count + f->extra->delayed.count - f->extra->groups->unsettled;
}

// With the earlier messages.
static uint64_t keyless_live(const struct queue_fsm *f)
{
    const struct queue_groups *g = f->extra->groups;
    return f->ready_count - g->ready + keyless_unsettled(f) + f->extra->schedule.count - g->scheduled;
}

// How many messages with a key can be delivered before any is settled. With many groups it is a lower bound.
static uint64_t deliverable_at_once(const struct queue_groups *g)
{
    enum { GROUPS_EXAMINED = 64 };
    const uint32_t examined = min_u32(g->eligible.count, GROUPS_EXAMINED);
    uint64_t count = g->eligible.count - examined;
    for (uint32_t i = 0; i < examined; i++) {
        const struct queue_group *group = &g->table.items[g->eligible.items[i].group];
        count += min_u32(group->ready, g->state.concurrency - group->unsettled);
    }
    return count;
}

void queue_fsm_groups_info(const struct queue_fsm *f, struct queue_info *info)
{
    const struct queue_groups *g = queue_fsm_groups(f);
    if (g) {
        info->groups = g->table.count + (keyless_live(f) > g->state.earlier_live);
        info->blocked = g->blocked;
        info->held_back = max_u64(info->held_back, g->ready - deliverable_at_once(g));
        info->before_grouping = g->state.earlier_ready;
    }
}

void queue_fsm_groups_count_ready(struct queue_fsm *f, queue_ref ref, bool is_added)
{
    struct queue_groups_state *state = &f->extra->groups->state;
    if (queue_ref_index(ref) >= state->began_index) {
        return;
    }
    if (is_added) {
        state->earlier_ready++;
    } else {
        decrease(&state->earlier_ready, 1);
    }
}

// ---- settings ----

void queue_fsm_groups_configure(struct queue_fsm *f, uint64_t index, bool had_groups)
{
    const struct queue_rules *rules = queue_rules_of(&f->settings);
    if (rules->group_by == QUEUE_GROUP_BY_NONE) {
        return;
    }
    struct queue_extra *extra = queue_fsm_make_extra(f);
    if (!extra->groups) {
        extra->groups = queue_groups_create();
    }
    struct queue_groups *g = extra->groups;
    if (!had_groups) {
        g->state.began_index = index;
        g->state.earlier_live = keyless_live(f);
        g->state.earlier_ready = f->ready_count - g->ready;
    }
    const uint32_t fair_concurrency = rules->group_concurrency > 0 ? rules->group_concurrency : UINT32_MAX;
    queue_groups_set_mode(g, rules->groups_are_fair, rules->groups_are_fair ? fair_concurrency : 1);
}

void queue_fsm_groups_free(struct queue_fsm *f)
{
    queue_groups_destroy(f->extra->groups);
    f->extra->groups = NULL;
}

void queue_fsm_groups_end_command(struct queue_fsm *f)
{
    struct queue_groups *g = f->extra->groups;
    if (g->members.count == 0 && queue_rules_of(&f->settings)->group_by == QUEUE_GROUP_BY_NONE) {
        queue_fsm_groups_free(f);
    } else {
        queue_groups_trim(g);
    }
}

// ---- in and back ----

bool queue_fsm_groups_admit(struct queue_fsm *f, const struct queue_command *c, uint64_t *fingerprint)
{
    const struct queue_rules *rules = queue_rules_of(&f->settings);
    struct reader keys = reader_of(c->enqueue.keys);
    const struct span routing_key = reader_span(&keys, reader_u16(&keys) & QUEUE_KEY_MAX);
    *fingerprint = group_key_of(rules, c->enqueue.header, routing_key);
    const uint32_t max_length = c->enqueue.fixed.restored ? 0 : rules->group_max_length;
    return *fingerprint == 0 || !queue_groups_is_full(f->extra->groups, *fingerprint, max_length);
}

bool queue_fsm_groups_make_ready(struct queue_fsm *f, struct queue_returned m, struct queue_effects *fx)
{
    struct queue_groups *g = f->extra->groups;
    const uint64_t index = queue_ref_index(m.ref);
    const struct queue_member *member = queue_members_find(&g->members, index);
    const bool is_first = f->ready_count == g->blocked;
    if (!member || member->state != MEMBER_SCHEDULED) {
        const bool is_new = f->ready_count - g->ready <= g->state.earlier_ready && keyless_unsettled(f) == 0;
        const bool is_delivered = is_first && queue_consumer_offer(f, m, fx);
        if (is_new || is_delivered) {
            g->state.keyless_turn = ++g->state.turns;
        }
        return is_delivered;
    }
    const struct queue_group *group = &g->table.items[queue_member_group(member)];
    if (is_first && group->unsettled < g->state.concurrency && queue_consumer_offer(f, m, fx)) {
        queue_groups_hold(g, index);
        return true;
    }
    queue_groups_append(g, index, m.terms.expires_at);
    f->ready_count++;
    f->ready_bytes += queue_fsm_size(f, m.ref);
    return true;
}

bool queue_fsm_groups_put_back(struct queue_fsm *f, struct queue_returned m)
{
    if (!queue_groups_put_back(f->extra->groups, m)) {
        return false;
    }
    f->ready_count++;
    f->ready_bytes += queue_fsm_size(f, m.ref);
    return true;
}

void queue_fsm_groups_leave(struct queue_fsm *f, queue_ref ref)
{
    struct queue_groups *g = f->extra->groups;
    if (!queue_groups_leave(g, queue_ref_index(ref)) && queue_ref_index(ref) < g->state.began_index) {
        decrease(&g->state.earlier_live, 1);
    }
}

// ---- choosing ----

static struct head head_of_returned(enum source source, const struct queue_returned *m)
{
    const uint32_t priority = m->terms.level > 0 ? m->terms.level - 1u : QUEUE_PRIORITY_ABSENT;
    return (struct head){source, priority, m->ref, m->terms.expires_at};
}

static struct head head_of_member(const struct queue_member *m)
{
    return m ? (struct head){FROM_GROUP, m->priority, m->ref, m->expires_at} : (struct head){0};
}

static struct head head_of_bucket(const struct queue_bucket *b, uint32_t priority)
{
    return (struct head){FROM_BUCKET, priority, b->head->items[b->head_at], queue_bucket_word(b)};
}

// Of the heads of the ordinary lists whose index is below `end`, the one that is delivered first.
static struct head keyless_head(const struct queue_fsm *f, uint64_t end)
{
    if (f->returns.count > 0 && queue_ref_index(queue_returns_at(&f->returns, 0)->ref) < end) {
        return head_of_returned(FROM_RETURNS, queue_returns_at(&f->returns, 0));
    }
    struct head requeued = {0};
    const struct queue_heap *heap = &f->extra->requeued;
    if (heap->count > 0 && queue_ref_index(heap->items[0].message.ref) < end) {
        requeued = head_of_returned(FROM_REQUEUED, &heap->items[0].message);
    }
    uint32_t priority = f->ready.top;
    for (const struct queue_bucket *b; (b = queue_ready_below(&f->ready, &priority)) != NULL;) {
        if (requeued.source != FROM_NOWHERE && requeued.priority >= priority) {
            break;
        }
        if (queue_ref_index(b->head->items[b->head_at]) < end) {
            return head_of_bucket(b, priority);
        }
    }
    return requeued;
}

static struct head next_to_deliver(const struct queue_fsm *f)
{
    const struct queue_groups *g = f->extra->groups;
    if (g->state.earlier_ready > 0) {
        const struct head earlier = keyless_head(f, g->state.began_index);
        if (earlier.source != FROM_NOWHERE) {
            return earlier;
        }
    }
    struct queue_group_rank rank = {0};
    const struct head grouped = head_of_member(queue_groups_next(g, &rank));
    const struct head keyless = keyless_head(f, UINT64_MAX);
    if (grouped.source == FROM_NOWHERE || keyless.source == FROM_NOWHERE) {
        return grouped.source == FROM_NOWHERE ? keyless : grouped;
    }
    const struct queue_group_rank other = queue_groups_rank(
        g, keyless.priority, keyless_unsettled(f), queue_ref_index(keyless.ref), g->state.keyless_turn);
    const bool is_keyless = other.major != rank.major ? other.major < rank.major : other.minor < rank.minor;
    return is_keyless ? keyless : grouped;
}

static struct head oldest_ready(const struct queue_fsm *f)
{
    struct head oldest = head_of_member(queue_members_oldest_ready(&f->extra->groups->members));
    for (;;) {
        const struct head older =
            keyless_head(f, oldest.source != FROM_NOWHERE ? queue_ref_index(oldest.ref) : UINT64_MAX);
        if (older.source == FROM_NOWHERE) {
            return oldest;
        }
        oldest = older;
    }
}

queue_ref queue_fsm_groups_next(const struct queue_fsm *f)
{
    return next_to_deliver(f).ref;
}

// ---- out ----

static struct queue_returned take(struct queue_fsm *f, struct head head, bool is_delivery)
{
    struct queue_groups *g = f->extra->groups;
    struct queue_returned m = {.ref = head.ref};
    if (head.source == FROM_GROUP) {
        f->ready_count--;
        f->ready_bytes -= queue_fsm_size(f, head.ref);
        return queue_groups_take(g, queue_ref_index(head.ref), is_delivery);
    }
    if (head.source == FROM_RETURNS) {
        queue_returns_pop(&f->returns, &m);
    } else if (head.source == FROM_REQUEUED) {
        m = queue_heap_pop(&f->extra->requeued);
    } else {
        assert(head.source == FROM_BUCKET);
        uint64_t deadline;
        queue_ready_pop(&f->ready, head.priority, &deadline);
        m.terms.expires_at = deadline & QUEUE_TIME_MAX;
        m.terms.level = (head.priority + 1) & 0x1ff;
    }
    if (is_delivery) {
        g->state.keyless_turn = ++g->state.turns;
    }
    queue_fsm_uncount_ready(f, m.ref);
    return m;
}

struct queue_returned queue_fsm_groups_pop_next(struct queue_fsm *f)
{
    return take(f, next_to_deliver(f), true);
}

bool queue_fsm_groups_pop_oldest(struct queue_fsm *f, struct queue_returned *out)
{
    if (f->ready_count == 0) {
        return false;
    }
    *out = take(f, oldest_ready(f), false);
    return true;
}

// ---- expiry ----

static bool is_expired(const struct queue_fsm *f, struct head head)
{
    return head.expires_at != 0 && (int64_t)head.expires_at <= f->stamp_ms;
}

bool queue_fsm_groups_expire_next(struct queue_fsm *f, uint64_t spared_index)
{
    for (int n = 0;; n++) {
        const struct head head = next_to_deliver(f);
        if (!is_expired(f, head) || queue_ref_index(head.ref) == spared_index) {
            return true;
        }
        if (n == EXPIRE_PER_TICK) {
            return false;
        }
        queue_fsm_die_counted(f, take(f, head, false), MESSAGE_EXPIRED);
    }
}

void queue_fsm_groups_expire(struct queue_fsm *f, bool is_tick)
{
    for (int left = is_tick ? EXPIRE_PER_TICK : EXPIRE_PER_COMMAND; left > 0; left--) {
        const struct head head = head_of_member(queue_groups_next_to_expire(f->extra->groups));
        if (!is_expired(f, head)) {
            return;
        }
        queue_fsm_die_counted(f, take(f, head, false), MESSAGE_EXPIRED);
    }
}

// ---- removing ----

static void forget(void *ctx, queue_ref ref)
{
    queue_fsm_forget(ctx, ref);
}

void queue_fsm_groups_purge(struct queue_fsm *f, bool forgets_each)
{
    f->ready_count -= f->extra->groups->ready;
    queue_groups_purge(f->extra->groups, forgets_each ? forget : NULL, f);
}

void queue_fsm_groups_cleared(struct queue_fsm *f)
{
    struct queue_groups_state *state = &f->extra->groups->state;
    decrease(&state->earlier_live, state->earlier_ready);
    state->earlier_ready = 0;
}

bool queue_fsm_groups_remove_queued(struct queue_fsm *f, uint64_t index)
{
    const struct queue_member *m = queue_members_find(&f->extra->groups->members, index);
    if (!m || m->state != MEMBER_QUEUED) {
        return false;
    }
    queue_fsm_drop(f, take(f, head_of_member(m), false).ref);
    return true;
}

struct choice {
    struct queue_fsm *fsm;
    bool (*is_chosen)(void *ctx, queue_ref ref);
    void *ctx;
};

static bool forget_chosen(void *ctx, queue_ref ref)
{
    const struct choice *c = ctx;
    if (!c->is_chosen(c->ctx, ref)) {
        return false;
    }
    c->fsm->ready_count--;
    c->fsm->ready_bytes -= queue_fsm_size(c->fsm, ref);
    queue_fsm_forget(c->fsm, ref);
    return true;
}

uint64_t queue_fsm_groups_remove_returned(struct queue_fsm *f, bool (*is_chosen)(void *ctx, queue_ref ref),
                                          void *ctx)
{
    const uint64_t before = f->ready_count;
    struct choice choice = {.fsm = f, .is_chosen = is_chosen, .ctx = ctx};
    queue_groups_filter_returned(f->extra->groups, forget_chosen, &choice);
    return before - f->ready_count;
}

void queue_fsm_groups_drop_transient(struct queue_fsm *f)
{
    const struct queue_members *members = &f->extra->groups->members;
    struct queue_members_cursor at = {0};
    for (const struct queue_member *m; (m = queue_members_next(members, &at)) != NULL;) {
        const uint64_t index = queue_ref_index(m->ref);
        if ((m->ref & QUEUE_REF_TRANSIENT) && queue_fsm_groups_remove_queued(f, index)) {
            at = queue_members_after(members, index);
        }
    }
}

// ---- snapshots ----

enum rc queue_fsm_groups_restored(struct queue_fsm *f)
{
    const struct queue_groups *g = queue_fsm_groups(f);
    if (!g) {
        return queue_rules_of(&f->settings)->group_by == QUEUE_GROUP_BY_NONE ? RC_OK : RC_MALFORMED;
    }
    struct queue_members_cursor at = {0};
    for (const struct queue_member *m; (m = queue_members_next(&g->members, &at)) != NULL;) {
        if (queue_member_is_ready(m)) {
            const uint64_t size = queue_fsm_size(f, m->ref);
            f->ready_count++;
            f->ready_bytes += size;
            f->may_expire |= m->expires_at != 0;
            f->transient_count += (m->ref & QUEUE_REF_TRANSIENT) != 0;
            f->transient_bytes += m->ref & QUEUE_REF_TRANSIENT ? size : 0;
        }
    }
    const bool is_whole = g->unsettled <= f->unacked_count + f->extra->delayed.count &&
                          g->scheduled <= f->extra->schedule.count;
    return is_whole ? RC_OK : RC_MALFORMED;
}
