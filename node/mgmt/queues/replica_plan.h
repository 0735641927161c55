// SPDX-License-Identifier: Apache-2.0
// What the verbs that move replicas share: how they show a plan, and how they name queues. Thread: worker 0.
#pragma once
#include "node/broker/placement/replicas.h"
#include "node/mgmt/operation.h"

// The columns vhost, name, type, from, to and result, and one row of them. Both are new references.
json_t *plan_columns(void);
json_t *plan_row(struct mgmt *c, struct span vhost, const struct broker_queue *q, struct replica_move move,
                 const char *result);
void plan_row_set_result(json_t *row, const char *result);

// Queues that a message names. Zeroed, it is empty.
struct queue_names {
    uint32_t count;
    struct buf lines;  // One line for each of the first few, each beginning with a newline.
};
void queue_names_add(struct queue_names *names, struct span vhost, const struct broker_queue *q);
// Appends the lines, and how many queues they leave out. Frees the names.
void queue_names_put(struct queue_names *names, struct buf *out);

// Calls `each` for every queue, in slices, and `done` afterwards, never from inside the call.
void request_each_queue(struct mgmt_request *r, request_queue_fn *each, void (*done)(void *ctx), void *ctx);
// Answers with an error of any length. Frees `text`.
void mgmt_fail_with_text(struct mgmt_request *r, int exit_code, struct buf *text);
