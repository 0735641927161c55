// SPDX-License-Identifier: Apache-2.0
// Khepri's tree, with the conditions that RabbitMQ uses.
//
// A path is a list of names and conditions. A node without data goes with its last child. Whatever is not
// understood is noted in `unknown`, after which the tree's content means nothing.
#pragma once
#include "node/base/map.h"
#include "node/tools/import/files/import_record.h"

enum { KHEPRI_PATH_MAX = 32 };  // A longer path is not understood. A binding's has 9 components.

struct khepri_node {
    struct khepri_node *parent;
    struct map children;        // By their keys.
    struct term name;           // It points into `key`.
    const struct term *data;    // NULL if it has none.
    struct term_arena memory;   // Holds the data.
    int64_t version;            // Starts at 1, and rises when the data changes.
    struct import_place place;  // Of the last change.
    // The keep-while conditions.
    struct khepri_node *needed;  // This node goes when that one does.
    struct map dependents;       // The nodes that need this one, by their addresses.
    bool needs_bindings;         // This node goes when its child `bindings` does.
    bool is_removed;
    bool is_imported;
    uint8_t key[];  // The name's type and bytes.
};

// All zeros is an empty list. It lives in the tree's scratch memory.
struct khepri_nodes {
    struct khepri_node **items;
    size_t count, capacity;
};

struct khepri_tree {
    struct khepri_node *root;
    uint64_t machine_version;
    struct import_place place;    // Of the command that is being applied.
    struct term_arena scratch;    // Until the end of that command.
    struct khepri_nodes removed;  // They can be read until then too.
    struct buf key;
    struct buf unknown;  // Such as "the condition 'if_not'". Only the first is kept.
};

void khepri_tree_init(struct khepri_tree *tree);
void khepri_tree_deinit(struct khepri_tree *tree);
void khepri_end_command(struct khepri_tree *tree);
// Notes an atom, or the tag of a tuple, as unknown. Returns false.
bool khepri_unknown(struct khepri_tree *tree, const char *what, const struct term *t);

void khepri_nodes_add(struct khepri_tree *tree, struct khepri_nodes *nodes, struct khepri_node *node);
// `parent` may be NULL. Returns NULL if there is no such child.
struct khepri_node *khepri_child(struct khepri_tree *tree, const struct khepri_node *parent,
                                 const struct term *name);
// Returns the child, which it creates if necessary. The name is an atom or a binary.
struct khepri_node *khepri_make_child(struct khepri_tree *tree, struct khepri_node *parent,
                                      const struct term *name);
// Copies the data, which may point into what it replaces.
void khepri_set_data(struct khepri_tree *tree, struct khepri_node *node, const struct term *data);
// Replaces the node's keep-while condition.
void khepri_keep_while(struct khepri_node *node, struct khepri_node *needed, bool needs_bindings);
// Removes a node, its children, and all that depends on those. It may be NULL or removed already.
void khepri_remove(struct khepri_tree *tree, struct khepri_node *node);

// ---- by path (khepri_path.c) ----

bool khepri_is_name(const struct term *t);
bool khepri_may_match_several(const struct term *path);
// With NULL for the node, it says whether the condition lets a missing node be created.
bool khepri_is_met(struct khepri_tree *tree, const struct term *condition, const struct khepri_node *node);
struct khepri_nodes khepri_match(struct khepri_tree *tree, const struct term *path);
// The first match, or NULL.
struct khepri_node *khepri_find(struct khepri_tree *tree, const struct term *path);
// The same if it has data.
struct khepri_node *khepri_get(struct khepri_tree *tree, const struct term *path);
// Returns NULL, and changes nothing, if a condition fails. `keep_while` is a map or NULL.
struct khepri_node *khepri_put(struct khepri_tree *tree, const struct term *path, const struct term *data,
                               const struct term *keep_while);
void khepri_delete(struct khepri_tree *tree, const struct term *path);
// Sets a keep-while condition that a snapshot has for the node at `path`.
void khepri_restore_keep_while(struct khepri_tree *tree, const struct term *path,
                               const struct term *keep_while);
