// SPDX-License-Identifier: Apache-2.0
// A node that runs only so that warrenctl can load or save its data. Main thread.
#pragma once
#include "node/base/buf.h"

struct node;

// Call it before node_create. The node can then be reached only through `control_socket`, which it borrows.
void isolation_begin(struct node *n, char *control_socket);
// Runs warrenctl on it with a verb and up to two words, which may be NULL. A failure appends to `error`.
MUST_USE enum rc isolation_run_verb(struct node *n, const char *const words[3],
                                    bool (*is_interrupted)(void *ctx), void *ctx, struct buf *error);
