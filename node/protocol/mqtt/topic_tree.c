// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/mqtt/topic_tree.h"
#include "node/base/slab.h"
#include "node/base/steps.h"
#include "proto/mqtt/topic.h"
#include <stddef.h>

enum { LESSER, GREATER };

static struct span level_of(const struct topic_node *node)
{
    return span_of(node->level, node->len);
}

// ---- siblings: an AVL tree ----

static uint8_t height_of(const struct topic_node *node)
{
    return node ? node->height : 0;
}

static void measure(struct topic_node *node)
{
    const uint8_t lesser = height_of(node->sides[LESSER]), greater = height_of(node->sides[GREATER]);
    node->height = (uint8_t)((lesser > greater ? lesser : greater) + 1);
}

// The sibling on that side takes the node's place.
static struct topic_node *rotate(struct topic_node *node, int side)
{
    struct topic_node *risen = node->sides[side];
    node->sides[side] = risen->sides[!side];
    risen->sides[!side] = node;
    measure(node);
    measure(risen);
    return risen;
}

static struct topic_node *balance(struct topic_node *node)
{
    measure(node);
    for (int side = LESSER; side <= GREATER; side++) {
        struct topic_node *high = node->sides[side];
        if (high && high->height > height_of(node->sides[!side]) + 1) {
            if (height_of(high->sides[!side]) > height_of(high->sides[side])) {
                node->sides[side] = rotate(high, !side);
            }
            return rotate(node, side);
        }
    }
    return node;
}

static struct topic_node *with(struct topic_node *root, struct topic_node *node)
{
    if (!root) {
        return node;
    }
    const int side = span_compare(level_of(node), level_of(root)) > 0;
    root->sides[side] = with(root->sides[side], node);
    return balance(root);
}

static struct topic_node *without(struct topic_node *root, const struct topic_node *node)
{
    assert(root);
    if (root != node) {
        const int side = span_compare(level_of(node), level_of(root)) > 0;
        root->sides[side] = without(root->sides[side], node);
        return balance(root);
    }
    struct topic_node *next = root->sides[GREATER];
    if (!next) {
        return root->sides[LESSER];
    }
    while (next->sides[LESSER]) {
        next = next->sides[LESSER];
    }
    struct topic_node *greater = without(root->sides[GREATER], next);
    next->sides[LESSER] = root->sides[LESSER];
    next->sides[GREATER] = greater;
    return balance(next);
}

static struct topic_node *find(struct topic_node *root, struct span level)
{
    steps_add(height_of(root));
    for (int order; root && (order = span_compare(level, level_of(root))) != 0;) {
        root = root->sides[order > 0];
    }
    return root;
}

// Returns the least sibling above that level, or also at it.
static struct topic_node *first_from(struct topic_node *root, struct span level, bool is_inclusive)
{
    struct topic_node *found = NULL;
    steps_add(height_of(root));
    while (root) {
        const int order = span_compare(level_of(root), level);
        const bool is_candidate = order > 0 || (order == 0 && is_inclusive);
        found = is_candidate ? root : found;
        root = root->sides[is_candidate ? LESSER : GREATER];
    }
    return found;
}

// ---- paths ----

static struct topic_node **children_of(struct topic_tree *t, struct topic_node *parent)
{
    return parent ? &parent->children : &t->first_levels;
}

struct topic_node *topic_tree_add(struct topic_tree *t, struct span path)
{
    assert(path.len > 0 && path.len <= UINT16_MAX);
    struct topic_node *parent = NULL;
    struct mqtt_levels levels = {.rest = path};
    for (struct span level; mqtt_levels_next(&levels, &level);) {
        struct topic_node **children = children_of(t, parent), *node = find(*children, level);
        if (!node) {
            node = slab_zalloc(offsetof(struct topic_node, level) + level.len);
            node->parent = parent;
            node->len = (uint16_t)level.len;
            node->height = 1;
            memcpy(node->level, level.ptr, level.len);
            *children = with(*children, node);
            t->bytes += TOPIC_NODE_BYTES + level.len;
        }
        parent = node;
    }
    return parent;
}

void topic_tree_remove(struct topic_tree *t, struct topic_node *node)
{
    assert(node->value);
    node->value = NULL;
    while (node && !node->value && !node->children) {
        struct topic_node *parent = node->parent, **siblings = children_of(t, parent);
        *siblings = without(*siblings, node);
        t->bytes -= (uint64_t)TOPIC_NODE_BYTES + node->len;
        slab_free(node, offsetof(struct topic_node, level) + node->len);
        node = parent;
    }
}

void *topic_tree_get(const struct topic_tree *t, struct span path)
{
    struct topic_node *siblings = t->first_levels, *node = NULL;
    struct mqtt_levels levels = {.rest = path};
    for (struct span level; mqtt_levels_next(&levels, &level) && (node = find(siblings, level));) {
        siblings = node->children;
    }
    return node ? node->value : NULL;
}

uint64_t topic_tree_bytes_max(struct span path)
{
    uint64_t bytes = TOPIC_NODE_BYTES + path.len;
    for (size_t i = 0; i < path.len; i++) {
        bytes += path.ptr[i] == '/' ? TOPIC_NODE_BYTES : 0;
    }
    return bytes;
}

void topic_node_path(const struct topic_node *node, struct buf *to)
{
    if (node->parent) {
        topic_node_path(node->parent, to);
        buf_u8(to, '/');
    } else {
        to->len = 0;
    }
    buf_span_bytes(to, level_of(node));
}

// ---- the filters of a topic ----

struct match {
    void (*each)(void *ctx, void *value);
    void *ctx;
    uint64_t steps;
};

static void report(struct match *m, const struct topic_node *node)
{
    if (node && node->value) {
        m->each(m->ctx, node->value);
    }
}

// The node has matched all levels before these.
static void match_below(struct match *m, const struct topic_node *node, struct mqtt_levels levels)
{
    if (!node) {
        return;
    }
    m->steps++;
    report(m, find(node->children, span_str("#")));
    struct span level;
    if (!mqtt_levels_next(&levels, &level)) {
        report(m, node);
        return;
    }
    match_below(m, find(node->children, level), levels);
    match_below(m, find(node->children, span_str("+")), levels);
}

// No wildcard matches a first level that starts with "$" (MQTT 5.0 §4.7.2).
uint64_t topic_tree_match(const struct topic_tree *t, struct span topic, void (*each)(void *ctx, void *value),
                          void *ctx)
{
    struct match m = {.each = each, .ctx = ctx};
    struct mqtt_levels levels = {.rest = topic};
    struct span first;
    mqtt_levels_next(&levels, &first);
    match_below(&m, find(t->first_levels, first), levels);
    if (!span_starts_with(first, "$")) {
        report(&m, find(t->first_levels, span_str("#")));
        match_below(&m, find(t->first_levels, span_str("+")), levels);
    }
    return m.steps;
}

// ---- the filters that overlap with a filter ----

static bool is_rest_any(struct mqtt_levels filter)
{
    return !filter.is_done && span_equal(filter.rest, span_str("#"));
}

static bool overlap_among(struct match *m, struct topic_node *siblings, struct mqtt_levels filter);

// The node has matched all levels before these. Here `m->steps` counts down.
static bool overlap_below(struct match *m, const struct topic_node *node, struct mqtt_levels filter)
{
    if (!node) {
        return true;
    }
    if (m->steps-- == 0) {
        return false;
    }
    if (filter.is_done || is_rest_any(filter)) {
        report(m, node);
    }
    return overlap_among(m, node->children, filter);
}

static bool overlap_among(struct match *m, struct topic_node *siblings, struct mqtt_levels filter)
{
    report(m, find(siblings, span_str("#")));
    struct span level = span_str("+");
    if (!is_rest_any(filter) && !mqtt_levels_next(&filter, &level)) {
        return true;
    }
    if (!span_equal(level, span_str("+"))) {
        return overlap_below(m, find(siblings, level), filter) &&
               overlap_below(m, find(siblings, span_str("+")), filter);
    }
    const struct topic_node *node = first_from(siblings, span_str(""), true);
    while (node && overlap_below(m, node, filter)) {
        node = first_from(siblings, level_of(node), false);
    }
    return !node;
}

bool topic_tree_overlap(const struct topic_tree *t, struct span filter, uint32_t steps,
                        void (*each)(void *ctx, void *value), void *ctx)
{
    struct match m = {.each = each, .ctx = ctx, .steps = steps};
    return overlap_among(&m, t->first_levels, (struct mqtt_levels){.rest = filter});
}

// ---- the topics of a filter ----

static struct topic_node *next_for_wildcard(const struct topic_scan *scan, struct topic_node *siblings,
                                            struct span from, bool is_inclusive)
{
    struct topic_node *node = first_from(siblings, from, is_inclusive);
    if (node && !node->parent && scan->filter.len > 0 && span_starts_with(level_of(node), "$")) {
        return first_from(siblings, span_str("%"), true);  // That is the next character.
    }
    return node;
}

// Returns false to stop.
static bool visit(struct topic_scan *scan, const struct topic_node *node, bool is_match)
{
    if (scan->steps == 0 || (is_match && node->value && !scan->take(scan->ctx, node))) {
        return false;
    }
    scan->steps--;
    scan->last = node;
    return true;
}

// A node comes before its children. `after` has no levels left unless the parent lies on that path. Returns
// false if it has stopped.
static bool scan_siblings(struct topic_scan *scan, struct topic_node *siblings, struct mqtt_levels filter,
                          struct mqtt_levels after)
{
    struct span wanted = span_str("+"), from = span_str("");
    if (!siblings || (!is_rest_any(filter) && !mqtt_levels_next(&filter, &wanted))) {
        return true;
    }
    const bool is_wildcard = span_equal(wanted, span_str("+"));
    const bool is_resumed = !after.is_done && mqtt_levels_next(&after, &from);
    if (!is_wildcard && span_compare(wanted, from) < 0) {
        return true;
    }
    struct topic_node *node =
        is_wildcard ? next_for_wildcard(scan, siblings, from, true) : find(siblings, wanted);
    while (node) {
        const bool was_visited = is_resumed && span_equal(level_of(node), from);
        if (!was_visited && !visit(scan, node, filter.is_done || is_rest_any(filter))) {
            return false;
        }
        if (!scan_siblings(scan, node->children, filter,
                           was_visited ? after : (struct mqtt_levels){.is_done = true})) {
            return false;
        }
        node = is_wildcard ? next_for_wildcard(scan, siblings, level_of(node), false) : NULL;
    }
    return true;
}

bool topic_tree_scan(const struct topic_tree *t, struct topic_scan *scan)
{
    assert(scan->steps > 1);  // An empty first level has the same path as the start.
    scan->last = NULL;
    return !scan_siblings(scan, t->first_levels,
                          (struct mqtt_levels){.rest = scan->filter.len > 0 ? scan->filter : span_str("#")},
                          (struct mqtt_levels){.rest = scan->after, .is_done = scan->after.len == 0});
}
