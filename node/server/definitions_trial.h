// SPDX-License-Identifier: Apache-2.0
// Whether a start would import the files of load_definitions. Main thread of a check.
#pragma once
#include "node/server/running_node.h"

struct node;

// Returns false after appending the reason to `why`. If the running node cannot tell, the reason for that is
// appended to `unchecked`.
MUST_USE bool definitions_trial_run(struct node *n, struct running_node *running, struct buf *why,
                                    struct buf *unchecked);
