// SPDX-License-Identifier: Apache-2.0
// Topic exchanges: a trie over the words of binding keys (data-plane §2.1).
//
// Keys are split at '.'; an empty key has zero words; '*' matches one word, '#' any number. Matching walks the trie
// with the words left. A '#' can be reached in many ways, so it remembers which rests of the key it has tried. No node
// is then visited twice with the same rest, and the bindings of a node are followed once for all keys of a message.
#include "node/broker/exchange_type.h"
#include "node/broker/op.h"
#include "node/base/mem.h"
#include <stdlib.h>

struct topic_node {
    struct map words;  // word -> struct topic_node, '*' and '#' among them
    struct binding_set ends;
    uint64_t tried_in;  // For a '#': the route, and its key, in which it was last entered.
    uint32_t tried_key;
    uint32_t tried_sizes;  // It has tried all rests of that key whose rest_size is below this.
};

static struct topic_node *topic_create(void)
{
    struct topic_node *t = mem_zalloc(sizeof(*t));
    map_init_bytes(&t->words);
    return t;
}

// Frees a node that has no children and no bindings.
static void topic_destroy(struct topic_node *t)
{
    map_deinit(&t->words);
    free(t);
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
        x->index = topic_create();
    }
    struct topic_node *t = x->index;
    struct span rest = b->key, word;
    bool is_done = starts_done(rest);
    while (next_word(&rest, &is_done, &word)) {
        struct topic_node *next = map_get_bytes(&t->words, word);
        if (!next) {
            next = topic_create();
            map_put_bytes(&t->words, word, next);
        }
        t = next;
    }
    binding_set_add(&t->ends, b);
}

// True if the node is empty afterwards.
static bool remove_from(struct topic_node *t, struct span rest, bool is_done, struct binding *b)
{
    struct span word;
    if (!next_word(&rest, &is_done, &word)) {
        binding_set_remove(&t->ends, b);
    } else {
        struct topic_node *next = map_get_bytes(&t->words, word);
        if (next && remove_from(next, rest, is_done, b)) {
            map_remove_bytes(&t->words, word);
            topic_destroy(next);
        }
    }
    return t->ends.count == 0 && map_count(&t->words) == 0;
}

static void topic_remove(struct exchange *x, struct binding *b)
{
    if (remove_from(x->index, b->key, starts_done(b->key), b)) {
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
    struct topic_node *hash = map_get_bytes(&t->words, span_str("#"));
    if (hash) {
        const uint32_t tried = hash->tried_in == route && hash->tried_key == key ? hash->tried_sizes : 0;
        const uint32_t size = rest_size(rest, is_done);
        hash->tried_in = route;
        hash->tried_key = key;
        hash->tried_sizes = size < tried ? tried : size + 1;
        // '#' takes none, one, ... all of the words left.
        struct span left = rest, word;
        for (bool left_done = is_done, has_more = true; has_more && rest_size(left, left_done) >= tried;) {
            match_from(hash, left, left_done, key, m);
            has_more = next_word(&left, &left_done, &word);
        }
    }
    struct span word;
    if (!next_word(&rest, &is_done, &word)) {
        binding_set_follow(&t->ends, m);
        return;
    }
    struct topic_node *same = map_get_bytes(&t->words, word);
    // A routing key's own "#" or "*" is a word like any other, but never a wildcard's node twice.
    bool is_wild = word.len == 1 && (word.ptr[0] == '#' || word.ptr[0] == '*');
    if (same && !is_wild) {
        match_from(same, rest, is_done, key, m);
    }
    struct topic_node *star = map_get_bytes(&t->words, span_str("*"));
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
