// SPDX-License-Identifier: Apache-2.0
// What an operator does to the replicas of a queue whose type has a driver. The calls work from any node and
// worker. A queue on the shared state machine is changed on its leader instead (broker_member_change).
#pragma once
#include "node/queue/queue.h"

// `text` explains any result other than RC_OK. RC_EXISTS means that things already were as asked. The
// callback runs later, but for RC_UNSUPPORTED, which comes inside the call if the driver lacks the operation.
typedef void queue_done_fn(void *ctx, enum rc rc, const char *text);

// Moves the leader to the replica on `node`.
void queue_transfer(struct queue_service *q, const struct queue_target *t, uint32_t node, queue_done_fn *done,
                    void *ctx);
// Adds a replica on `node`, or removes the one that is there.
void queue_change_replica(struct queue_service *q, const struct queue_target *t, uint32_t node,
                          bool is_removal, queue_done_fn *done, void *ctx);
// The leader that this worker knows of without asking. It is 0 if there is none, or if the type has no
// driver.
uint32_t queue_known_leader(struct queue_service *q, const struct queue_target *t);
