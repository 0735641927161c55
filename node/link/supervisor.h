// SPDX-License-Identifier: Apache-2.0
// The supervisor of links. Each worker has one, and the key of a link decides which worker of a node looks
// after it. README.md describes how the nodes agree on one owner.
//
// Thread: the worker's, for everything.
#pragma once
#include "node/link/link.h"

struct host;

// The most links that a cluster runs. Further ones wait, with that as their error, until others are deleted.
enum { LINKS_MAX = 10000 };

struct links_config {
    struct link_context context;
    struct host *host;
    struct metastore *metastore;
    uint32_t node_id;
    uint64_t incarnation;
    uint32_t worker, workers;
};
// The supervisor lives as long as the process.
struct links *links_create(const struct links_config *config);
const struct link_context *links_context(const struct links *s);

// Runs in every loop turn, before the turn of the ends. Unless `is_serving`, the node claims no link and
// hands over those that it has.
void links_turn(struct links *s, bool is_serving);
// The monotonic ns by which the next turn must run. Ask last in the turn.
uint64_t links_next(const struct links *s);
// Whether a link is running here, or its record is being written.
bool links_are_busy(const struct links *s);
// Must be called when a plugin has been enabled or disabled.
void links_plugins_changed(struct links *s);

// ---- status (status.c) ----

enum link_condition { LINK_IS_STARTING, LINK_IS_RUNNING, LINK_IS_DOWN, LINK_CONDITIONS };
enum { LINK_KEY_BYTES = 32 };

// All pointers are borrowed for the call.
struct link_status {
    const struct link_kind *kind;
    const struct link_name *id;
    const char *key;  // Hexadecimal. It is the same on every node, and for as long as the link exists.
    bool has_owner;   // If it has, the owner is this node.
    enum link_condition condition;
    bool is_stalled;
    uint64_t epoch;
    const char *error;  // The last one on this node, or NULL. It stays when the link runs again.
    // Since 1970, or 0: when the condition began, the error occurred, and the last message was moved.
    int64_t since_ms, error_ms, progress_ms;
    uint64_t moved;  // Messages since this node became the owner.
};
typedef void link_status_fn(void *ctx, const struct link_status *status);
// Visits the links that this worker owns. The first node that is up also visits those without an owner, so
// all workers of all nodes together visit each link once.
void links_each(struct links *s, link_status_fn *each, void *ctx);
// Adds the kind's own fields to a row. It may only be called inside `each`.
void links_describe(struct links *s, const struct link_status *status, json_t *row);

// The condition in the words of RabbitMQ.
const char *link_status_word(const struct link_kind *kind, enum link_condition condition);

void link_key(const struct link_kind *kind, const struct link_name *id, char key[LINK_KEY_BYTES + 1]);
// Makes the owner of a link start it anew, on any worker of any node. Returns false, and does not call
// `done`, if there is no link with that key.
MUST_USE bool link_restart(struct broker *b, const char *key, broker_done_fn *done, void *ctx);
