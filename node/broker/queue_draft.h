// SPDX-License-Identifier: Apache-2.0
// A copy of the members and the plan in a queue's record, to be changed and written back. Only files of
// node/broker include this. Thread: the broker's worker.
#pragma once
#include "node/broker/placement/queue_plan.h"

struct draft {
    uint32_t count;
    Warren__QueueMember members[LIMIT_VOTERS];
    struct queue_plan plan;
    uint64_t version;    // It is written only if the record still has this version.
    bool is_announcing;  // One member gets its replica id from the store.
    bool loses_data;     // The change gives up messages that may have been confirmed.
};

void draft_init(struct draft *d, const struct queue *q);
void draft_drop(struct draft *d, uint32_t at);
// The member on that node has been removed. Unless the planner asked for that, the queue does not grow back.
void draft_note_removal(struct draft *d, uint32_t node_id);
// Puts a new member at `at`, which is the end of the list or the place of one that is gone.
void draft_announce(struct draft *d, uint32_t at, uint32_t node_id, bool is_non_voter);
// The caller frees the command.
void draft_command(const struct queue *q, struct draft *d, struct meta_command *m);
// Answers like any operation of the broker. RC_CONFLICT: the record has changed.
void draft_submit(struct broker *b, const struct queue *q, struct draft *d, broker_done_fn *done, void *ctx);
