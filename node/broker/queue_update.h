// SPDX-License-Identifier: Apache-2.0
// Changing the arguments of a queue that exists (docs/reference/changing-arguments.md). A queue may also have
// previous arguments, which a declaration can give in place of the current ones. They have no other effect.
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/queues.h"

// Returns false if the queue has no previous arguments. An empty table is a set of arguments too.
bool broker_queue_previous(const struct broker_queue *q, struct span *out);
// Whether it was ever updated, or was created with previous arguments.
bool broker_queue_is_updated(const struct broker_queue *q);

// What the vhost's compatibility sets for its queues, as `defaults` of struct policy_sources.
struct span broker_queue_defaults(const struct broker_vhost *v);

struct broker_queue_update {
    struct span arguments;        // All of the new ones. The caller has seen to policy_check_change.
    const struct span *previous;  // What the queue remembers afterwards, or NULL.
    bool is_check;                // Make every check, and change nothing.
};
// The user needs what deleting the queue and declaring it with these arguments would need. It fails with
// RC_CONFLICT if somebody else changes the arguments first.
void broker_queue_update(struct broker *b, const struct broker_queue *q, struct broker_caller user,
                         const struct broker_queue_update *u, broker_done_fn *done, void *ctx);
