// SPDX-License-Identifier: Apache-2.0
// What follows from importing a document, beyond the objects that it names: existing queues and exchanges
// come under other policies, and the limits of those remove messages. Thread: worker 0.
#pragma once
#include "node/mgmt/definitions/planned_policies.h"

struct mgmt;
struct mgmt_request;

struct import_effects {
    struct planned_policies policies;
    // Each existing object that gets another policy or other limits, with "section", "vhost", "name" and
    // "detail". Only a plan has these.
    json_t *changes;
    // Each existing queue that loses messages, with "vhost", "name", "detail", "messages" (as
    // queue_limits_cut gives it), and the "policy" that is to blame, with "is_operator".
    json_t *cuts;
    json_t *queues;  // The results of planned_policies_of_queue for `planned_queues`.
};

// `document` has passed definitions_check. `planned_queues` is an array of entries for a plan, and NULL for
// an import. Both must live until `done` is called, which is never from inside the call.
void import_effects_find(struct import_effects *e, struct mgmt_request *r, json_t *document,
                         json_t *planned_queues, void (*done)(void *ctx), void *ctx);
void import_effects_deinit(struct import_effects *e, struct mgmt *c);  // Accepts one that is zeroed.
