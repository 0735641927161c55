// SPDX-License-Identifier: Apache-2.0
// A tree of topics or of filters, with a node for each level. It finds the filters that match a topic, and
// the topics that match a filter, and looks only at levels that can still match.
//
// The children of a node are in the order of their bytes. So every node of a cluster scans its topics in the
// same order, and the last topic is all that a scan has to remember.
//
// Thread: the owner's. No function does I/O.
#pragma once
#include "node/base/buf.h"
#include "node/base/rc.h"

enum { TOPIC_NODE_BYTES = 64 };  // About what a level takes in memory, apart from its text.

struct topic_node {
    struct topic_node *parent;    // NULL for a first level.
    struct topic_node *children;  // The root of their AVL tree.
    struct topic_node *sides[2];  // The lesser and the greater siblings in such a tree.
    void *value;                  // NULL if it only leads to others.
    uint16_t len;
    uint8_t height;
    uint8_t level[];
};

// A zeroed tree is empty, and an empty one owns no memory.
struct topic_tree {
    struct topic_node *first_levels;
    uint64_t bytes;  // Of all nodes.
};

// Returns the node of a path, which stays where it is. If that has no value, the caller must give it one.
struct topic_node *topic_tree_add(struct topic_tree *t, struct span path);
// Takes the value away, and frees the nodes that have no purpose without it.
void topic_tree_remove(struct topic_tree *t, struct topic_node *node);
// Returns the value of exactly this path, or NULL.
void *topic_tree_get(const struct topic_tree *t, struct span path);
uint64_t topic_tree_bytes_max(struct span path);  // The most that adding it can add to `bytes`.
void topic_node_path(const struct topic_node *node, struct buf *to);  // Replaces the content of `to`.

// For a tree of filters: passes the value of each that matches. `each` must not change the tree. Returns the
// number of nodes that it has looked at.
uint64_t topic_tree_match(const struct topic_tree *t, struct span topic, void (*each)(void *ctx, void *value),
                          void *ctx);

// The same for each filter that mqtt_filters_overlap finds to overlap with this one, of which it may pass
// some twice. Returns false if it has stopped because it would look at more than `steps` nodes.
MUST_USE bool topic_tree_overlap(const struct topic_tree *t, struct span filter, uint32_t steps,
                                 void (*each)(void *ctx, void *value), void *ctx);

// For a tree of topics.
struct topic_scan {
    struct span filter;  // An empty one matches every topic, also those that start with "$".
    struct span after;   // The path at which the last scan has stopped. It is empty at first.
    uint32_t steps;      // The most nodes to look at. It is counted down.
    // Returns false to stop before this node. It must not change the tree.
    bool (*take)(void *ctx, const struct topic_node *node);
    void *ctx;
    const struct topic_node *last;  // The result: the path of the next `after`, or NULL if that stays.
};
// Returns true if it has stopped before the end.
bool topic_tree_scan(const struct topic_tree *t, struct topic_scan *scan);
