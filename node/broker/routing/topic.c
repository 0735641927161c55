// SPDX-License-Identifier: Apache-2.0
// Topic exchanges: a trie over the words of binding keys (data-plane §2.1).
//
// Keys are split at '.'; an empty key has zero words; '*' matches one word, '#' any number. Matching walks the trie
// with the words left. A '#' can be reached in many ways, so it remembers which rests of the key it has tried. No node
// is then visited twice with the same rest, and a node with several bindings follows them once for all keys of a message.
#include "node/broker/routing/exchange_type.h"
#include "node/broker/op.h"
#include "node/base/mem.h"
#include "node/base/slab.h"
#include <stdlib.h>

enum { LISTED_CHILDREN_MAX = 8 };

// Most nodes have one child or one binding, and need no other memory than their own.
struct topic_node {
    union {
        struct topic_node *first_child;  // '*' and '#' are children like any other.
        struct map *children;            // With `is_wide`: word -> struct topic_node
    };
    struct topic_node *sibling;  // Unless its parent is wide.
    union {
        struct binding *end;
        struct binding_set *ends;  // With `has_many_ends`.
    };
    uint32_t word_len : 30;
    bool is_wide : 1, has_many_ends : 1;
    uint8_t word[];
};

// It follows the node of a '#'.
struct attempt {
    uint64_t route;  // With `key`, where the node was last entered.
    uint32_t key;
    uint32_t sizes;  // It has tried all rests of that key whose rest_size is below this.
};
static_assert(offsetof(struct topic_node, word) < sizeof(struct topic_node), "a '#' fits in front of it");

static struct span word_of(const struct topic_node *t)
{
    return span_of(t->word, t->word_len);
}

static size_t node_size(struct span word)
{
    if (span_equal(word, span_str("#"))) {
        return sizeof(struct topic_node) + sizeof(struct attempt);
    }
    const size_t size = offsetof(struct topic_node, word) + word.len;
    return size > sizeof(struct topic_node) ? size : sizeof(struct topic_node);
}

static struct topic_node *topic_create(struct span word)
{
    struct topic_node *t = slab_zalloc(node_size(word));
    t->word_len = word.len & 0x3fffffff;
    if (word.len > 0) {
        memcpy(t->word, word.ptr, word.len);
    }
    return t;
}

// Frees a node that has no children and no bindings.
static void topic_destroy(struct topic_node *t)
{
    assert(!t->first_child && !t->end);
    slab_free(t, node_size(word_of(t)));
}

static struct topic_node *child_find(const struct topic_node *t, struct span word)
{
    if (t->is_wide) {
        return map_get_bytes(t->children, word);
    }
    steps_add(STEPS_FOR_LOOKUP);
    struct topic_node *child = t->first_child;
    while (child && !span_equal(word_of(child), word)) {
        child = child->sibling;
    }
    return child;
}

static void child_add(struct topic_node *t, struct topic_node *child)
{
    if (t->is_wide) {
        map_put_bytes(t->children, word_of(child), child);
        return;
    }
    child->sibling = t->first_child;
    t->first_child = child;
    uint32_t count = 0;
    for (const struct topic_node *c = child; c; c = c->sibling) {
        count++;
    }
    if (count > LISTED_CHILDREN_MAX) {
        t->is_wide = true;
        t->children = mem_alloc(sizeof(*t->children));
        map_init_borrowed(t->children);
        for (; child; child = child->sibling) {
            map_put_bytes(t->children, word_of(child), child);
        }
    }
}

static void child_remove(struct topic_node *t, struct topic_node *child)
{
    if (!t->is_wide) {
        struct topic_node **at = &t->first_child;
        while (*at != child) {
            at = &(*at)->sibling;
        }
        *at = child->sibling;
        return;
    }
    map_remove_bytes(t->children, word_of(child));
    if (map_count(t->children) == 0) {
        map_deinit(t->children);
        free(t->children);
        t->is_wide = false;
        t->first_child = NULL;
    }
}

static void end_add(struct topic_node *t, struct binding *b)
{
    if (!t->end) {
        t->end = b;
        return;
    }
    if (!t->has_many_ends) {
        struct binding *first = t->end;
        t->has_many_ends = true;
        t->ends = mem_zalloc(sizeof(*t->ends));
        binding_set_add(t->ends, first);
    }
    binding_set_add(t->ends, b);
}

static void end_remove(struct topic_node *t, struct binding *b)
{
    if (t->has_many_ends) {
        binding_set_remove(t->ends, b);
        if (t->ends->count > 0) {
            return;
        }
        free(t->ends);
        t->has_many_ends = false;
    }
    t->end = NULL;
}

// Cuts the next word off `*rest`. False when there is none left. An empty key has none.
static bool next_word(struct span *rest, bool *is_done, struct span *word)
{
    if (*is_done) {
        return false;
    }
    const uint8_t *dot = rest->len ? memchr(rest->ptr, '.', rest->len) : NULL;
    if (dot) {
        word->ptr = rest->ptr;
        word->len = (size_t)(dot - rest->ptr);
        rest->len -= word->len + 1;
        rest->ptr = dot + 1;
    } else {
        *word = *rest;
        *is_done = true;
    }
    return true;
}

static bool starts_done(struct span key)
{
    return key.len == 0;
}

static void topic_add(struct exchange *x, struct binding *b)
{
    if (!x->index) {
        x->index = topic_create(span_str(""));
    }
    struct topic_node *t = x->index;
    struct span rest = binding_key(b), word;
    bool is_done = starts_done(rest);
    while (next_word(&rest, &is_done, &word)) {
        struct topic_node *next = child_find(t, word);
        if (!next) {
            next = topic_create(word);
            child_add(t, next);
        }
        t = next;
    }
    end_add(t, b);
}

struct binding *const *topic_bindings_with_key(const struct exchange *x, struct span key, uint32_t *count)
{
    const struct topic_node *t = x->index;
    struct span word;
    for (bool is_done = starts_done(key); t && next_word(&key, &is_done, &word);) {
        t = child_find(t, word);
    }
    if (t && t->has_many_ends) {
        *count = t->ends->count;
        return t->ends->items;
    }
    *count = t && t->end;
    return t ? &t->end : NULL;
}

// True if the node is empty afterwards.
static bool remove_from(struct topic_node *t, struct span rest, bool is_done, struct binding *b)
{
    struct span word;
    if (!next_word(&rest, &is_done, &word)) {
        end_remove(t, b);
    } else {
        struct topic_node *next = child_find(t, word);
        if (next && remove_from(next, rest, is_done, b)) {
            child_remove(t, next);
            topic_destroy(next);
        }
    }
    return !t->end && !t->first_child;
}

static void topic_remove(struct exchange *x, struct binding *b)
{
    if (remove_from(x->index, binding_key(b), starts_done(binding_key(b)), b)) {
        topic_destroy(x->index);
        x->index = NULL;
    }
}

static uint32_t rest_size(struct span rest, bool is_done)
{
    return is_done ? 0 : (uint32_t)rest.len + 1;
}

static void match_from(struct topic_node *t, struct span rest, bool is_done, uint32_t key, struct routing *m)
{
    if (!routing_step(m, key)) {
        return;
    }
    const uint64_t route = m->broker->route_number;
    struct topic_node *hash = child_find(t, span_str("#"));
    if (hash) {
        struct attempt *last = (struct attempt *)(void *)(hash + 1);
        const uint32_t tried = last->route == route && last->key == key ? last->sizes : 0;
        const uint32_t size = rest_size(rest, is_done);
        *last = (struct attempt){.route = route, .key = key, .sizes = size < tried ? tried : size + 1};
        // '#' takes none, one, ... all of the words left.
        struct span left = rest, word;
        for (bool left_done = is_done, has_more = true; has_more && rest_size(left, left_done) >= tried;) {
            match_from(hash, left, left_done, key, m);
            has_more = next_word(&left, &left_done, &word);
        }
    }
    struct span word;
    if (!next_word(&rest, &is_done, &word)) {
        if (t->has_many_ends) {
            binding_set_follow(t->ends, m);
        } else if (t->end) {
            routing_follow(m, t->end);
        }
        return;
    }
    struct topic_node *same = child_find(t, word);
    // A routing key's own "#" or "*" is a word like any other, but never a wildcard's node twice.
    bool is_wild = word.len == 1 && (word.ptr[0] == '#' || word.ptr[0] == '*');
    if (same && !is_wild) {
        match_from(same, rest, is_done, key, m);
    }
    struct topic_node *star = child_find(t, span_str("*"));
    if (star) {
        match_from(star, rest, is_done, key, m);
    }
}

static void topic_match(struct exchange *x, struct routing *r)
{
    for (uint32_t i = 0; x->index && i < r->keys_count && !routing_is_given_up(r); i++) {
        match_from(x->index, r->keys[i], starts_done(r->keys[i]), i, r);
    }
}

static bool topic_check(struct span key, struct span arguments, const enum queue_type *queue, struct buf *why)
{
    (void)arguments;
    (void)queue;
    uint32_t hashes = 0;
    struct span rest = key, word;
    for (bool is_done = starts_done(key); next_word(&rest, &is_done, &word);) {
        hashes += span_equal(word, span_str("#"));
    }
    if (hashes > 2) {
        buf_printf(why, "Topic binding key '%.*s' uses %u '#' wildcards, at most 2 are allowed", SPAN_ARGS(key), hashes);
    }
    return hashes <= 2;
}

const struct exchange_kind topic_exchange = {
    .name = "topic", .check_binding = topic_check, .add = topic_add, .remove = topic_remove, .match = topic_match};
