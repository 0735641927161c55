// SPDX-License-Identifier: Apache-2.0
// Checks that a queue still holds what a restore or a migration has put into it. A confirm does not prove
// that, since a limit may remove a message a moment later.
#pragma once
#include "node/tools/ctl/import_plan.h"

// A queue at one moment. One that does not exist has only zeros.
struct queue_count {
    bool exists, has_content;
    struct queue_backlog backlog;
    uint64_t kept, poison;         // The poison messages are among the kept ones.
    uint64_t pushed_out, expired;  // Since it was declared.
};
// Returns an error answer, or NULL.
json_t *arrival_count(struct target *t, json_t *queue, struct queue_count *out);

// Returns how many of the `confirmed` messages are missing. It writes a terminated text to `why` if any are,
// or if it cannot tell. A message is not missing if a consumer took it, or if it expired no sooner than it
// would have at its origin.
uint64_t arrival_missing(struct target *t, const struct import_plan *plan, json_t *queue,
                         const struct queue_count *before, uint64_t confirmed, struct buf *why);
