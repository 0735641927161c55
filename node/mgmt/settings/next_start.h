// SPDX-License-Identifier: Apache-2.0
// Whether this node would start with its files as they are now. The installed program's --check-config
// answers that, as a child with the node's own user, limits and view of the file system. Thread: worker 0.
#pragma once
#include "node/config/installed_program.h"
#include "node/mgmt/operation.h"

struct next_start {
    struct installed_program program;
    struct buf obstacle;  // Why the check has failed. It is empty if the node would start.
    json_t *report;       // Its snapshot as "settings", and perhaps what it left "unchecked". May be NULL.
    uint64_t ended_ns;
};

// Calls `done` later, with the result of a check that has begun after this call. Only one runs at a time.
typedef void next_start_fn(void *ctx, const struct next_start *next);
void next_start_check(struct mgmt *c, next_start_fn *done, void *ctx);
const struct next_start *next_start_latest(void);  // NULL until a check has ended. Valid for this turn.

// Gives the snapshot (snapshot.h) of the running node, or NULL shortly after the first next_start_check.
json_t *next_start_present_settings(struct mgmt *c);
// Gives what snapshot_changes does, or NULL if the check has made no report.
json_t *next_start_changes(struct mgmt *c, const struct next_start *next);
