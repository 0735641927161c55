// SPDX-License-Identifier: Apache-2.0
// Runs a request on the node that leads a queue. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

enum { LEADER_ANSWER_MS = 15000 };  // The leader's operation must answer sooner than this.

// The request is repeated while the leader does not answer or its answer has "again", so it must be safe to
// repeat. Everything but `done` and `ctx` may be left out.
struct leader_question {
    json_t *request;  // Taken.
    // In place of `request`: makes it anew for each attempt. The leader may use up the time that is left.
    json_t *(*make_request)(void *ctx, uint32_t left_ms);
    bool (*is_to_repeat)(json_t *answer);  // For an operation that has another way to say "again".
    uint32_t patience_ms;                  // No attempt starts later than this. The default is 25 s.
    uint32_t answer_ms;                    // How long each attempt waits. The default is LEADER_ANSWER_MS.
    uint32_t leader_node;                  // Asked first, without a search.
    const struct broker_queue *queue;  // Borrowed for the call. Each search then uses its current members.
    // It is given the last answer, with the id of that node as "leader". An error without "leader" means that
    // none was found, or that the queue was deleted if its cause is "not_found".
    mgmt_done_fn *done;
    void *ctx;
};
// `done` is never called from inside the call.
void mgmt_ask_leader(struct mgmt *c, const struct queue_target *target,
                     const struct leader_question *question);

// The answer of the leader's operation when its scan of the queue has failed.
json_t *scan_error_answer(enum rc rc);
