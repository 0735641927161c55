// SPDX-License-Identifier: Apache-2.0
// Virtual hosts (docs/reference/access-control.md).
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/broker.h"

struct broker_vhost *broker_vhost_find(struct broker *b, struct span name);
void broker_vhost_each(struct broker *b, void (*each)(void *ctx, struct broker_vhost *v, struct span name),
                       void *ctx);

struct broker_vhost_info {
    const char *name, *description;
    const char *default_queue_type;  // Empty: the node's default_queue_type applies.
    const char *const *tags;
    uint32_t tags_count;
    uint8_t compatibility;  // A profile (compatibility.h). 0: the node's warren.compatibility applies.
    bool is_protected;      // From deletion.
    int64_t max_connections, max_queues;  // Negative: no limit. BROKER_NO_LIMIT: none was set.
    uint64_t serial;  // On one worker, a vhost that is deleted and added again has another one.
};
const struct broker_vhost_info *broker_vhost_info(const struct broker_vhost *v);
// The node's default queue type; and that of a vhost, which is the node's unless it has its own.
const char *broker_queue_type(const struct broker *b);
const char *broker_vhost_queue_type(const struct broker_vhost *v);
uint32_t broker_vhost_queue_count(const struct broker_vhost *v);

// Sets these parts of a vhost and leaves the others as they are. A new vhost gets the predeclared exchanges
// and the configured defaults, or is refused with RC_FULL (rules.h).
enum {
    VHOST_DESCRIPTION = 1 << 1,
    VHOST_QUEUE_TYPE = 1 << 2,
    VHOST_TAGS = 1 << 3,
    VHOST_PROTECTION = 1 << 4,
    VHOST_MAX_CONNECTIONS = 1 << 5,
    VHOST_MAX_QUEUES = 1 << 6,
    VHOST_COMPATIBILITY = 1 << 7,
};
MUST_USE bool broker_vhost_check(const struct broker_vhost_info *info, struct buf *why);
void broker_vhost_put(struct broker *b, const struct broker_vhost_info *info, uint32_t parts,
                      enum broker_put how, broker_done_fn *done, void *ctx);
// Deletes the vhost with everything in it, in one command. RC_DENIED if it is protected.
void broker_vhost_delete(struct broker *b, const char *name, broker_done_fn *done, void *ctx);
