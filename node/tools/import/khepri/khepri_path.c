// SPDX-License-Identifier: Apache-2.0
// Paths and their conditions (khepri_tree.h).
#include "node/tools/import/khepri/khepri_tree.h"

bool khepri_is_name(const struct term *t)
{
    return term_is(t, TERM_ATOM) || term_is(t, TERM_BINARY);
}

static bool is_wildcard(const struct term *t)
{
    return term_is_record(t, "if_name_matches", 3) && term_is_atom(term_at(t, 1), "any");
}

// A pattern of ETS without variables and maps.
static bool matches(struct khepri_tree *tree, const struct term *pattern, const struct term *value)
{
    if (term_is_atom(pattern, "_")) {
        return true;
    }
    if (term_is(pattern, TERM_MAP) ||
        (term_is(pattern, TERM_ATOM) && span_starts_with(term_bytes(pattern), "$"))) {
        return khepri_unknown(tree, "pattern", pattern);
    }
    if (term_count(pattern) == 0) {
        return term_equal(pattern, value);
    }
    bool is_match = term_is(value, pattern->type) && value->count == pattern->count;
    for (uint32_t i = 0; is_match && i < pattern->count; i++) {
        is_match = matches(tree, term_at(pattern, i), term_at(value, i));
    }
    return is_match;
}

static uint32_t count_met(struct khepri_tree *tree, const struct term *conditions,
                          const struct khepri_node *node)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < term_count(conditions); i++) {
        count += khepri_is_met(tree, term_at(conditions, i), node);
    }
    return count;
}

bool khepri_is_met(struct khepri_tree *tree, const struct term *condition, const struct khepri_node *node)
{
    const struct term *operand = term_at(condition, 1);
    bool flag = false;
    if (khepri_is_name(condition)) {
        return !node || term_equal(condition, &node->name);
    }
    if (is_wildcard(condition)) {
        return node != NULL;
    }
    if (term_is_record(condition, "if_all", 2)) {
        return count_met(tree, operand, node) == term_count(operand);
    }
    if (term_is_record(condition, "if_any", 2)) {
        return count_met(tree, operand, node) > 0;
    }
    if (term_is_record(condition, "if_node_exists", 2) && term_bool(operand, &flag)) {
        return flag == (node != NULL);
    }
    if ((term_is_record(condition, "if_has_data", 2) || term_is_record(condition, "if_has_payload", 2)) &&
        term_bool(operand, &flag)) {
        return node && flag == (node->data != NULL);
    }
    if (term_is_record(condition, "if_payload_version", 2) && term_is(operand, TERM_INTEGER)) {
        return node && node->version == operand->integer;
    }
    if (term_is_record(condition, "if_data_matches", 4) && term_count(term_at(condition, 2)) == 0) {
        return node && node->data && matches(tree, operand, node->data);
    }
    return khepri_unknown(tree, "condition", condition);
}

// The only name that a component can match, or NULL.
static const struct term *name_in(const struct term *component)
{
    if (khepri_is_name(component)) {
        return component;
    }
    const struct term *all = term_is_record(component, "if_all", 2) ? term_at(component, 1) : NULL,
                      *name = NULL;
    for (uint32_t i = 0; !name && i < term_count(all); i++) {
        name = name_in(term_at(all, i));
    }
    return name;
}

bool khepri_may_match_several(const struct term *path)
{
    for (uint32_t i = 0; i < term_count(path); i++) {
        if (!name_in(term_at(path, i))) {
            return true;
        }
    }
    return false;
}

static bool check_path(struct khepri_tree *tree, const struct term *path)
{
    if (!term_is(path, TERM_LIST) || path->count == 0 || path->count > KHEPRI_PATH_MAX) {
        return khepri_unknown(tree, "path", NULL);
    }
    for (uint32_t i = 0; i < path->count; i++) {
        khepri_is_met(tree, term_at(path, i),
                      NULL);  // Notes an unknown condition, even if no node reaches it.
    }
    return tree->unknown.len == 0;
}

static void collect(struct khepri_tree *tree, const struct term *path, uint32_t depth,
                    struct khepri_node *node, struct khepri_nodes *found)
{
    if (!node || (depth > 0 && !khepri_is_met(tree, term_at(path, depth - 1), node))) {
        return;
    }
    if (depth == path->count) {
        khepri_nodes_add(tree, found, node);
        return;
    }
    const struct term *name = name_in(term_at(path, depth));
    if (name) {
        collect(tree, path, depth + 1, khepri_child(tree, node, name), found);
        return;
    }
    struct khepri_node *child;
    for (uint32_t pos = 0; (child = map_next(&node->children, &pos, NULL, NULL));) {
        collect(tree, path, depth + 1, child, found);
    }
}

struct khepri_nodes khepri_match(struct khepri_tree *tree, const struct term *path)
{
    struct khepri_nodes found = {0};
    if (check_path(tree, path)) {
        collect(tree, path, 0, tree->root, &found);
    }
    return found;
}

struct khepri_node *khepri_find(struct khepri_tree *tree, const struct term *path)
{
    const struct khepri_nodes found = khepri_match(tree, path);
    return found.count > 0 ? found.items[0] : NULL;
}

struct khepri_node *khepri_get(struct khepri_tree *tree, const struct term *path)
{
    struct khepri_node *node = khepri_find(tree, path);
    return node && node->data ? node : NULL;
}

void khepri_delete(struct khepri_tree *tree, const struct term *path)
{
    const struct khepri_nodes found = khepri_match(tree, path);
    for (size_t i = 0; i < found.count; i++) {
        khepri_remove(tree, found.items[i]);
    }
}

// ---- keep-while conditions ----

// Whether `watched` is PATH/bindings/*/*/*.
static bool is_own_bindings(const struct term *path, const struct term *watched)
{
    bool is_own =
        term_count(watched) == path->count + 4 && term_is_atom(term_at(watched, path->count), "bindings");
    for (uint32_t i = 0; is_own && i < watched->count; i++) {
        if (i < path->count) {
            is_own = term_equal(name_in(term_at(path, i)), term_at(watched, i));
        } else if (i > path->count) {
            is_own = is_wildcard(term_at(watched, i));
        }
    }
    return is_own;
}

static bool has_only_names(const struct term *path)
{
    for (uint32_t i = 0; i < term_count(path); i++) {
        if (!khepri_is_name(term_at(path, i))) {
            return false;
        }
    }
    return true;
}

struct keep {
    struct khepri_node *needed;
    bool needs_bindings;
    bool is_met;
};

// RabbitMQ keeps a node while another exists, and an auto-delete exchange while it has bindings. `node` is
// NULL if it is about to be created, and then it need not have bindings yet.
static struct keep read_keep_while(struct khepri_tree *tree, const struct term *path,
                                   const struct khepri_node *node, const struct term *map)
{
    const struct term *watched = term_at(map, 0), *condition = term_at(map, 1);
    const bool is_simple =
        term_is(map, TERM_MAP) && map->count == 2 && term_is_atom(term_at(condition, 1), "true");
    if (is_simple && term_is_record(condition, "if_node_exists", 2) && has_only_names(watched)) {
        struct khepri_node *needed = khepri_find(tree, watched);
        return (struct keep){.needed = needed, .is_met = needed != NULL};
    }
    if (is_simple && term_is_record(condition, "if_has_data", 2) && is_own_bindings(path, watched)) {
        return (struct keep){.needs_bindings = true, .is_met = !node || khepri_find(tree, watched)};
    }
    khepri_unknown(tree, "keep-while condition", condition);
    return (struct keep){0};
}

void khepri_restore_keep_while(struct khepri_tree *tree, const struct term *path,
                               const struct term *keep_while)
{
    // Khepri gives this one to each node that it creates on the way to another. It holds for all nodes here.
    if (term_count(keep_while) == 2 && term_equal(path, term_at(keep_while, 0)) &&
        term_is_record(term_at(keep_while, 1), "if_any", 2)) {
        return;
    }
    struct khepri_node *node = khepri_find(tree, path);
    if (node) {
        const struct keep keep = read_keep_while(tree, path, node, keep_while);
        khepri_keep_while(node, keep.needed, keep.needs_bindings);
    }
}

struct khepri_node *khepri_put(struct khepri_tree *tree, const struct term *path, const struct term *data,
                               const struct term *keep_while)
{
    if (!check_path(tree, path)) {
        return NULL;
    }
    struct khepri_node *node = tree->root;
    for (uint32_t i = 0; i < path->count; i++) {
        const struct term *name = name_in(term_at(path, i));
        if (!name) {
            khepri_unknown(tree, "write to several nodes by", term_at(path, i));
            return NULL;
        }
        node = khepri_child(tree, node, name);
        if (!khepri_is_met(tree, term_at(path, i), node)) {
            return NULL;
        }
    }
    const struct keep keep =
        keep_while ? read_keep_while(tree, path, node, keep_while) : (struct keep){.is_met = true};
    if (!keep.is_met) {
        return NULL;
    }
    node = tree->root;
    for (uint32_t i = 0; i < path->count; i++) {
        node = khepri_make_child(tree, node, name_in(term_at(path, i)));
    }
    khepri_set_data(tree, node, data);
    if (keep_while) {
        khepri_keep_while(node, keep.needed, keep.needs_bindings);
    }
    return node;
}
