// SPDX-License-Identifier: Apache-2.0
// The policies of all vhosts once a document has been imported, and what they mean for a queue.
//
// Thread: worker 0 if there is a broker, and otherwise any one.
#pragma once
#include "node/base/map.h"
#include "node/broker/policies/policy_draft.h"
#include "node/mgmt/definitions/queue_limits.h"

struct planned_policies {
    struct broker *broker;  // NULL: only the document's policies count.
    struct map drafts;      // The name of a vhost -> struct policy_draft, made on first use.
    struct matcher matcher;
};

void planned_policies_init(struct planned_policies *p, struct broker *broker);
void planned_policies_deinit(struct planned_policies *p);
// Adds the entry at this position among a prepared document's policies and parameters, if it is a policy.
// Returns false if there is no such position.
bool planned_policies_add(struct planned_policies *p, json_t *document, size_t position);
void planned_policies_remove(struct planned_policies *p, const char *vhost, const char *name,
                             bool is_operator);

// Gives the "vhost", "name", "policy", "operator_policy" and "limits" that the queue of an entry will have.
// It is NULL if that has neither policies nor limits. A queue that exists keeps its own type and arguments,
// unless the entry replaces it. Without a broker it also gives the "effective_policy_definition".
json_t *planned_policies_of_queue(struct planned_policies *p, json_t *entry);
// The same, but among policies of equal priority the "policy" and "operator_policy" of `reported` win.
json_t *planned_policies_as_reported(struct planned_policies *p, json_t *entry, json_t *reported);
