// SPDX-License-Identifier: Apache-2.0
// The check of check_if_node_is_quorum_critical, for other operations. Worker 0.
#pragma once
#include "node/mgmt/operation.h"

// `objection` is empty if this node can stop. Otherwise it has a line for each queue that would lose its
// majority and for each node that is missing, and every line begins with a newline. It is valid during the
// call.
typedef void quorum_critical_fn(void *ctx, struct span objection);

enum quorum_case {
    QUORUM_NOW,
    QUORUM_CAUGHT_UP,  // As now, and a replica that is catching up does not count.
    QUORUM_AT_BEST,  // As if all other nodes were up and not drained. Waiting does not end such an objection.
};

// Unlike the command, it also judges a node in maintenance mode. `done` is called once, later. The
// request is not answered, and must not end before then.
void quorum_critical_check(struct mgmt_request *r, enum quorum_case which, quorum_critical_fn *done,
                           void *ctx);
