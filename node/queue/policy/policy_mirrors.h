// SPDX-License-Identifier: Apache-2.0
// What the keys ha-mode and ha-params of RabbitMQ 3 ask of a classic queue (docs/reference/mirroring.md).
// Pure.
#pragma once
#include "node/queue/policy/policy.h"

// A later mode wins over an earlier one.
enum mirror_mode { MIRROR_NONE, MIRROR_NODES, MIRROR_EXACTLY, MIRROR_ALL };

struct mirrors {
    enum mirror_mode mode;
    uint32_t replicas;     // On the engine raft, if there are enough nodes. 0: the queue is left as it is.
    struct span nodes;     // Of MIRROR_NODES: an array of strings, inside a definition.
    uint32_t nodes_count;  // Of those, up to LIMIT_VOTERS.
};

// Both definitions have been checked, and either may be empty.
struct mirrors policy_mirrors(struct span definition, struct span operator_definition);
// The one of the two whose ha-mode and ha-params count.
struct span policy_mirrors_source(struct span definition, struct span operator_definition);
// Checks that the keys fit together. If not, returns false and appends RabbitMQ's explanation to `why`.
MUST_USE bool policy_mirrors_check(struct span definition, struct buf *why);

static inline bool policy_is_mirroring_key(struct span key)
{
    return span_starts_with(key, "ha-");
}
