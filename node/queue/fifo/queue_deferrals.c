// SPDX-License-Identifier: Apache-2.0
// The index of deferred messages (queue_deferrals.h).
//
// A deferral is in one list: that of its token, or that of the consumer which has claimed it. The order of
// these lists, of the tokens and of the claims is state.
//
// A snapshot has a u32 count and the tokens, each with a u16 length and its list; then a u32
// count and the claims, each as a session, a consumer and a list. An item of a list is its u32 position in
// the heap plus 1, and in a claim also its token. A u32 0 ends a list.
#include "node/queue/fifo/queue_deferrals.h"
#include "node/base/feature.h"
#include "node/queue/fifo/queue_fsm_parts.h"
#include <stdlib.h>

// With their entries in the maps. They decide when the index is full, so they must not depend on the build.
enum { DEFERRAL_BYTES = 80, TOKEN_BYTES = 80 };

struct token {
    struct list unclaimed;  // deferral.link, oldest first.
    uint32_t messages;      // With the claimed ones.
    uint16_t len;
    uint8_t text[];
};

struct claim {
    struct list link;      // In queue_deferrals.claims.
    struct list messages;  // deferral.link, in the order of delivery. Never empty between commands.
    struct queue_fsm_consumer *consumer;
};

struct deferral {
    uint64_t index;  // First: the key.
    struct list link;
    struct token *token;
    struct claim *claim;  // Or NULL.
    uint32_t position;    // In the heap.
};

struct queue_deferrals {
    struct queue_heap_watch watch;
    struct map by_index;     // Deferrals.
    struct map tokens;       // By their text.
    struct map by_consumer;  // Claims.
    struct list claims;      // Oldest first.
    uint64_t claimed, bytes;
};

static struct queue_deferrals *index_of(const struct queue_fsm *f)
{
    return f->extra ? f->extra->deferrals : NULL;
}

static struct span text_of(const struct token *t)
{
    return span_of(t->text, t->len);
}

struct queue_deferral_counts queue_deferrals_count(const struct queue_fsm *f)
{
    const struct queue_deferrals *all = index_of(f);
    if (!all) {
        return (struct queue_deferral_counts){0};
    }
    return (struct queue_deferral_counts){map_count(&all->by_index), all->claimed, all->bytes};
}

bool queue_deferrals_has(const struct queue_fsm *f, uint64_t index)
{
    return index_of(f) && map_get(&index_of(f)->by_index, index);
}

// ---- entering and leaving ----

static void on_placed(struct queue_heap_watch *w, queue_ref ref, uint32_t at)
{
    const struct queue_deferrals *all = container_of(w, struct queue_deferrals, watch);
    struct deferral *d = map_get(&all->by_index, queue_ref_index(ref));
    if (d) {
        d->position = at;
    }
}

static struct queue_deferrals *make_index(struct queue_fsm *f)
{
    struct queue_deferrals *all = index_of(f);
    if (!all) {
        all = queue_fsm_make_extra(f)->deferrals = mem_zalloc(sizeof(*all));
        all->watch.placed = on_placed;
        map_init_keyed(&all->by_index);
        map_init_borrowed(&all->tokens);
        map_init_u64(&all->by_consumer);
        list_init(&all->claims);
    }
    return all;
}

static void free_values(struct map *m)
{
    void *value;
    for (uint32_t pos = 0; (value = map_next(m, &pos, NULL, NULL));) {
        free(value);
    }
    map_deinit(m);
}

void queue_deferrals_clear(struct queue_fsm *f)
{
    struct queue_deferrals *all = index_of(f);
    if (all) {
        free_values(&all->by_index);
        free_values(&all->tokens);
        free_values(&all->by_consumer);
        free(all);
        f->extra->deferrals = NULL;
    }
}

static struct token *make_token(struct queue_deferrals *all, struct span text)
{
    struct token *t = map_get_bytes(&all->tokens, text);
    if (!t) {
        t = mem_zalloc(sizeof(*t) + text.len);
        list_init(&t->unclaimed);
        t->len = (uint16_t)text.len;
        if (text.len > 0) {
            memcpy(t->text, text.ptr, text.len);
        }
        map_put_bytes(&all->tokens, text_of(t), t);
        all->bytes += TOKEN_BYTES + text.len;
    }
    return t;
}

static struct deferral *add(struct queue_deferrals *all, queue_ref ref, struct token *t)
{
    struct deferral *d = mem_alloc(sizeof(*d));
    *d = (struct deferral){.index = queue_ref_index(ref), .token = t};
    assert(!map_get(&all->by_index, d->index));
    map_put(&all->by_index, d->index, d);
    list_add_tail(&t->unclaimed, &d->link);
    t->messages++;
    all->bytes += DEFERRAL_BYTES;
    return d;
}

void queue_deferrals_add(struct queue_fsm *f, queue_ref ref, struct span token)
{
    if (feature_is_enabled(FEATURE_DEFERRAL_TOKENS, f->command_level) && token.len <= QUEUE_TOKEN_BYTES_MAX &&
        queue_deferrals_count(f).bytes < QUEUE_DEFERRALS_BYTES_MAX) {
        struct queue_deferrals *all = make_index(f);
        add(all, ref, make_token(all, token));
    }
}

// Takes it out of its list. A claim ends with its last message.
static void unlink_deferral(struct queue_deferrals *all, struct deferral *d)
{
    struct claim *claim = d->claim;
    list_remove(&d->link);
    d->claim = NULL;
    all->claimed -= claim != NULL;
    if (claim && list_is_empty(&claim->messages)) {
        list_remove(&claim->link);
        free(map_remove(&all->by_consumer, (uintptr_t)claim->consumer));
    }
}

void queue_deferrals_forget(struct queue_fsm *f, queue_ref ref)
{
    struct queue_deferrals *all = index_of(f);
    struct deferral *d = all ? map_remove(&all->by_index, queue_ref_index(ref)) : NULL;
    if (!d) {
        return;
    }
    unlink_deferral(all, d);
    if (--d->token->messages == 0) {
        all->bytes -= TOKEN_BYTES + text_of(d->token).len;
        free(map_remove_bytes(&all->tokens, text_of(d->token)));
    }
    all->bytes -= DEFERRAL_BYTES;
    free(d);
    if (map_count(&all->by_index) == 0) {
        queue_deferrals_clear(f);
    }
}

void queue_deferrals_find_positions(struct queue_fsm *f)
{
    for (uint32_t i = 0; index_of(f) && i < f->extra->delayed.count; i++) {
        on_placed(&index_of(f)->watch, f->extra->delayed.items[i].message.ref, i);
    }
}

static struct queue_heap_watch *watch_of(const struct queue_fsm *f)
{
    return index_of(f) ? &index_of(f)->watch : NULL;
}

void queue_delayed_push(struct queue_fsm *f, uint64_t due, struct queue_returned m)
{
    struct queue_extra *extra = queue_fsm_make_extra(f);
    queue_heap_push_watched(&extra->delayed, due, m, watch_of(f));
    extra->delayed_bytes += queue_fsm_size(f, m.ref);
}

struct queue_returned queue_delayed_take(struct queue_fsm *f, uint32_t position)
{
    const struct queue_returned m = queue_heap_take_watched(&f->extra->delayed, position, watch_of(f));
    f->extra->delayed_bytes -= queue_fsm_size(f, m.ref);
    queue_deferrals_forget(f, m.ref);
    return m;
}

// ---- claims ----

static void claim_one(struct queue_deferrals *all, struct deferral *d, struct queue_fsm_consumer *c)
{
    assert(!d->claim);
    assert(!c->is_cancelled);
    d->claim = map_get(&all->by_consumer, (uintptr_t)c);
    if (!d->claim) {
        d->claim = mem_alloc(sizeof(*d->claim));
        d->claim->consumer = c;
        list_init(&d->claim->messages);
        list_add_tail(&all->claims, &d->claim->link);
        map_put(&all->by_consumer, (uintptr_t)c, d->claim);
    }
    list_remove(&d->link);
    list_add_tail(&d->claim->messages, &d->link);
    all->claimed++;
}

// It goes in front of what was deferred since the claim.
static void release_one(struct queue_deferrals *all, struct deferral *d)
{
    unlink_deferral(all, d);
    list_add_tail(d->token->unclaimed.next, &d->link);
}

// `wanted` has tokens by their address. The claim may end.
static void release_wanted(struct queue_deferrals *all, const struct claim *claim, const struct map *wanted)
{
    for (struct list *item = claim->messages.prev; item;) {
        struct deferral *d = list_entry(item, struct deferral, link);
        item = item->prev == &claim->messages ? NULL : item->prev;
        if (map_get(wanted, (uintptr_t)d->token)) {
            release_one(all, d);
        }
    }
}

// The others cannot receive anything while they wait, so their claims must not keep a message from `active`.
static void release_for_active(struct queue_deferrals *all, const struct queue_fsm_consumer *active,
                               struct span tokens)
{
    struct map wanted;
    map_init_u64(&wanted);
    for (struct reader r = reader_of(tokens); reader_left(&r) > 0;) {
        struct token *t = map_get_bytes(&all->tokens, reader_str16(&r));
        if (t && !map_get(&wanted, (uintptr_t)t)) {
            map_put(&wanted, (uintptr_t)t, t);
        }
    }
    for (struct list *item = all->claims.prev; item != &all->claims && map_count(&wanted) > 0;) {
        const struct claim *claim = list_entry(item, struct claim, link);
        item = item->prev;
        if (claim->consumer != active) {
            release_wanted(all, claim, &wanted);
        }
    }
    map_deinit(&wanted);
}

void queue_deferrals_claim(struct queue_fsm *f, struct queue_fsm_consumer *c, struct span tokens)
{
    struct queue_deferrals *all = index_of(f);
    if (!all || c->id == 0 || c->is_cancelled) {
        return;
    }
    if (c == f->busy->active && feature_is_enabled(FEATURE_ACTIVE_CLAIMS, f->command_level)) {
        release_for_active(all, c, tokens);
    }
    for (struct reader r = reader_of(tokens); reader_left(&r) > 0;) {
        const struct token *t = map_get_bytes(&all->tokens, reader_str16(&r));
        while (t && !list_is_empty(&t->unclaimed)) {
            claim_one(all, list_entry(t->unclaimed.next, struct deferral, link), c);
        }
    }
}

void queue_deferrals_release(struct queue_fsm *f, const struct queue_fsm_consumer *c)
{
    struct queue_deferrals *all = index_of(f);
    for (const struct claim *claim; all && (claim = map_get(&all->by_consumer, (uintptr_t)c));) {
        release_one(all, list_entry(claim->messages.prev, struct deferral, link));
    }
}

struct queue_fsm_consumer *queue_deferrals_next(const struct queue_fsm *f, uint32_t *position)
{
    const struct queue_deferrals *all = index_of(f);
    if (!all) {
        return NULL;
    }
    list_each(item, &all->claims)
    {
        const struct claim *claim = list_entry(item, struct claim, link);
        if (!list_is_empty(&claim->consumer->waiting)) {
            *position = list_entry(claim->messages.next, struct deferral, link)->position;
            return claim->consumer;
        }
    }
    return NULL;
}

void queue_deferrals_check(const struct queue_fsm *f)
{
    const struct queue_deferrals *all = index_of(f);
    if (!all) {
        return;
    }
    uint64_t claimed = 0;
    const struct deferral *d;
    for (uint32_t pos = 0; (d = map_next(&all->by_index, &pos, NULL, NULL));) {
        assert(d->position < f->extra->delayed.count);
        assert(queue_ref_index(f->extra->delayed.items[d->position].message.ref) == d->index);
        assert(!d->claim || !d->claim->consumer->is_cancelled);
        claimed += d->claim != NULL;
    }
    assert(claimed == all->claimed);
    assert(map_count(&all->tokens) > 0);
    assert(map_count(&all->tokens) <= map_count(&all->by_index));
}

// ---- snapshots ----

static void put_list(struct buf *to, const struct list *messages)
{
    list_each(item, messages)
    {
        const struct deferral *d = list_entry(item, struct deferral, link);
        buf_u32(to, d->position + 1);
        if (d->claim) {
            buf_str16(to, text_of(d->token));
        }
    }
    buf_u32(to, 0);
}

void queue_deferrals_encode(const struct queue_fsm *f, struct buf *to)
{
    const struct queue_deferrals *all = index_of(f);
    if (!all) {
        return;
    }
    buf_u32(to, map_count(&all->tokens));
    const struct token *t;
    for (uint32_t pos = 0; (t = map_next(&all->tokens, &pos, NULL, NULL));) {
        buf_str16(to, text_of(t));
        put_list(to, &t->unclaimed);
    }
    buf_u32(to, map_count(&all->by_consumer));
    list_each(item, &all->claims)
    {
        const struct claim *claim = list_entry(item, struct claim, link);
        const struct queue_session_id id = claim->consumer->session->id;
        buf_u32(to, id.node);
        buf_u64(to, id.incarnation);
        buf_u64(to, id.counter);
        buf_u32(to, claim->consumer->id);
        put_list(to, &claim->messages);
    }
}

// The list belongs to `token` or to `claimant`, and the other is NULL.
static enum rc restore_list(struct queue_fsm *f, struct reader *in, struct token *token,
                            struct queue_fsm_consumer *claimant)
{
    struct queue_deferrals *all = index_of(f);
    const struct queue_heap *heap = &f->extra->delayed;
    for (uint32_t number; (number = reader_u32(in)) != 0;) {
        struct token *t = token ? token : map_get_bytes(&all->tokens, reader_str16(in));
        if (!t || number > heap->count) {
            return RC_MALFORMED;
        }
        const queue_ref ref = heap->items[number - 1].message.ref;
        if (queue_deferrals_has(f, queue_ref_index(ref))) {
            return RC_MALFORMED;
        }
        struct deferral *d = add(all, ref, t);
        d->position = number - 1;
        if (claimant) {
            claim_one(all, d, claimant);
        }
    }
    return in->is_bad ? RC_MALFORMED : RC_OK;
}

static enum rc restore_claim(struct queue_fsm *f, struct reader *in)
{
    struct queue_session_id id = {.node = reader_u32(in)};
    id.incarnation = reader_u64(in);
    id.counter = reader_u64(in);
    struct queue_fsm_session *s = queue_fsm_session_find(f, id);
    struct queue_fsm_consumer *c = s ? queue_fsm_consumer_find(s, reader_u32(in)) : NULL;
    return c && !c->is_cancelled ? restore_list(f, in, NULL, c) : RC_MALFORMED;
}

enum rc queue_deferrals_restore(struct queue_fsm *f, struct reader *in)
{
    struct queue_deferrals *all = make_index(f);
    for (uint32_t n = reader_u32(in); n > 0; n--) {
        TRY(restore_list(f, in, make_token(all, reader_str16(in)), NULL));
    }
    for (uint32_t n = reader_u32(in); n > 0; n--) {
        TRY(restore_claim(f, in));
    }
    const struct token *t;
    for (uint32_t pos = 0; (t = map_next(&all->tokens, &pos, NULL, NULL));) {
        if (t->messages == 0) {
            return RC_MALFORMED;
        }
    }
    return map_count(&all->tokens) > 0 ? RC_OK : RC_MALFORMED;
}
