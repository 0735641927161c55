// SPDX-License-Identifier: Apache-2.0
// Runs a request on the node that leads a quorum or classic queue. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

enum { LEADER_ANSWER_MS = 15000 };  // The leader's operation must answer sooner than this.

// Takes `request`. It is repeated for a while if the node does not answer or its answer has "again", so it
// must be safe to repeat. `done` is given the answer, with the id of that node as "leader", or an error.
void mgmt_ask_leader(struct mgmt *c, const struct queue_target *target, json_t *request, mgmt_done_fn *done,
                     void *ctx);
// The answer of the leader's operation when its scan of the queue has failed.
json_t *scan_error_answer(enum rc rc);
