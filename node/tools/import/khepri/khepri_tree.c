// SPDX-License-Identifier: Apache-2.0
// The nodes of Khepri's tree, and what goes with one that is removed (khepri_tree.h).
#include "node/tools/import/khepri/khepri_tree.h"
#include "node/base/escape.h"
#include "node/base/mem.h"
#include <stdlib.h>

static struct span key_of(const struct khepri_node *node)
{
    return span_of(node->key, 1 + (size_t)node->name.count);
}

static struct khepri_node *create_node(struct khepri_node *parent, const struct term *name)
{
    struct khepri_node *node = mem_zalloc(sizeof(*node) + 1 + name->count);
    node->parent = parent;
    node->version = 1;
    node->key[0] = (uint8_t)name->type;
    node->name = *name;
    node->name.bytes = memcpy(&node->key[1], name->bytes, name->count);
    map_init_borrowed(&node->children);
    map_init_u64(&node->dependents);
    return node;
}

static void destroy_node(struct khepri_node *node)
{
    struct khepri_node *child;
    for (uint32_t pos = 0; (child = map_next(&node->children, &pos, NULL, NULL));) {
        destroy_node(child);
    }
    map_deinit(&node->children);
    map_deinit(&node->dependents);
    term_arena_deinit(&node->memory);
    free(node);
}

void khepri_tree_init(struct khepri_tree *tree)
{
    const struct term name = term_atom("");
    *tree = (struct khepri_tree){.root = create_node(NULL, &name)};
}

void khepri_end_command(struct khepri_tree *tree)
{
    for (size_t i = 0; i < tree->removed.count; i++) {
        assert(map_count(&tree->removed.items[i]->children) == 0);
        destroy_node(tree->removed.items[i]);
    }
    tree->removed = (struct khepri_nodes){0};
    term_arena_reset(&tree->scratch);
}

void khepri_tree_deinit(struct khepri_tree *tree)
{
    khepri_end_command(tree);
    destroy_node(tree->root);
    term_arena_deinit(&tree->scratch);
    buf_deinit(&tree->key);
    buf_deinit(&tree->unknown);
}

bool khepri_unknown(struct khepri_tree *tree, const char *what, const struct term *t)
{
    const struct term *name = term_is(t, TERM_TUPLE) ? term_at(t, 0) : t;
    if (tree->unknown.len > 0) {
        return false;
    }
    if (term_is(name, TERM_ATOM)) {
        buf_printf(&tree->unknown, "the %s '%s'", what, escape_name(term_bytes(name)).text);
    } else {
        buf_printf(&tree->unknown, "the form of the %s", what);
    }
    return false;
}

void khepri_nodes_add(struct khepri_tree *tree, struct khepri_nodes *nodes, struct khepri_node *node)
{
    if (nodes->count == nodes->capacity) {
        nodes->capacity = 2 * nodes->capacity + 1;
        struct khepri_node **items =
            term_arena_alloc(&tree->scratch, nodes->capacity * sizeof(struct khepri_node *));
        for (size_t i = 0; i < nodes->count; i++) {
            items[i] = nodes->items[i];
        }
        nodes->items = items;
    }
    nodes->items[nodes->count++] = node;
}

struct khepri_node *khepri_child(struct khepri_tree *tree, const struct khepri_node *parent,
                                 const struct term *name)
{
    tree->key.len = 0;
    buf_u8(&tree->key, (uint8_t)name->type);
    buf_span_bytes(&tree->key, term_bytes(name));
    return parent ? map_get_bytes(&parent->children, buf_span(&tree->key)) : NULL;
}

struct khepri_node *khepri_make_child(struct khepri_tree *tree, struct khepri_node *parent,
                                      const struct term *name)
{
    assert(khepri_is_name(name));
    assert(!parent->is_removed);
    struct khepri_node *child = khepri_child(tree, parent, name);
    if (!child) {
        child = create_node(parent, name);
        map_put_bytes(&parent->children, key_of(child), child);
    }
    return child;
}

void khepri_set_data(struct khepri_tree *tree, struct khepri_node *node, const struct term *data)
{
    if (term_equal(node->data, data)) {
        return;
    }
    const bool is_new = !node->data && map_count(&node->children) == 0;
    if (!is_new && node->version < INT64_MAX) {
        node->version++;
    }
    node->data = term_store(&node->memory, data);
    node->place = tree->place;
}

void khepri_keep_while(struct khepri_node *node, struct khepri_node *needed, bool needs_bindings)
{
    if (node->needed) {
        map_remove(&node->needed->dependents, (uintptr_t)node);
    }
    node->needed = needed;
    node->needs_bindings = needs_bindings;
    if (needed) {
        map_put(&needed->dependents, (uintptr_t)node, node);
    }
}

static void detach(struct khepri_tree *tree, struct khepri_node *node)
{
    if (node && node->parent && !node->is_removed) {
        node->is_removed = true;
        map_remove_bytes(&node->parent->children, key_of(node));
        khepri_keep_while(node, NULL, false);
        khepri_nodes_add(tree, &tree->removed, node);
    }
}

static void detach_all(struct khepri_tree *tree, const struct map *nodes)
{
    struct khepri_node *node;
    for (uint32_t pos = 0; (node = map_next(nodes, &pos, NULL, NULL));) {
        detach(tree, node);
    }
}

// A chain of exchanges can be of any length, so this works through a list and does not recurse.
void khepri_remove(struct khepri_tree *tree, struct khepri_node *node)
{
    size_t next = tree->removed.count;
    detach(tree, node);
    for (; next < tree->removed.count; next++) {
        struct khepri_node *gone = tree->removed.items[next], *parent = gone->parent;
        detach_all(tree, &gone->children);
        detach_all(tree, &gone->dependents);
        const bool is_empty = !parent->data && map_count(&parent->children) == 0;
        if (is_empty || (parent->needs_bindings && term_is_atom(&gone->name, "bindings"))) {
            detach(tree, parent);
        }
    }
}
