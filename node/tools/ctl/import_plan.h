// SPDX-License-Identifier: Apache-2.0
// What the plans of restore and migrate share: the node's judgement of a document, and the policies and
// limits of each queue here and where its messages come from.
#pragma once
#include "node/mgmt/definitions/queue_limits.h"
#include "node/tools/ctl/target.h"

struct import_plan {
    json_t *judged;  // The object of the answer to plan_import, or NULL if the node has not judged.
    // The new policies that were left out because they would remove messages from existing queues. Each has
    // "section", "entry" and "why".
    json_t *withheld;
    json_t *here, *origin;   // By restore_key: the results of planned_policies_of_queue.
    bool has_own_deadlines;  // A message's deadline at the origin holds whatever its queue's TTL is.
};

// `definitions` are all those of the backup or the source. `reported` is NULL, or has by restore_key the
// "policy" and "operator_policy" that the source reports for each queue.
void import_plan_init(struct import_plan *p, json_t *definitions, bool is_backup, json_t *reported);
void import_plan_deinit(struct import_plan *p);  // Accepts one that is zeroed.

// Gives the answer to plan_import. The document of a backup must have only what is to be written.
json_t *import_plan_ask(struct target *t, json_t *document, bool is_backup);
// Fills in the plan. Without --overwrite it removes the withheld policies from the document. Returns an
// error answer, or NULL.
json_t *import_plan_judge(struct import_plan *p, struct target *t, json_t *document, bool is_backup);

struct queue_limits import_plan_limits(const struct import_plan *p, json_t *queue);  // Those here.
// The shortest time to live, expiry or age that is shorter here than at the origin, or -1.
int64_t import_plan_shortened_ms(const struct import_plan *p, json_t *queue);
// Whether the queue had a TTL at such an origin, and has no shorter one here.
bool import_plan_keeps_deadlines(const struct import_plan *p, json_t *queue);
// Adds a warning to the rows if the queue has other policies or limits here. `origin` is a phrase such as
// "at the source".
void import_plan_compare(const struct import_plan *p, json_t *queue, const char *origin, json_t *rows);
