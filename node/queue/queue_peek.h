// SPDX-License-Identifier: Apache-2.0
// Reading one ready message of a queue on the shared state machine, by its position.
// Thread: the worker that owns the queue's group, on the node that leads it.
#pragma once
#include "node/queue/queue.h"

// `m` is borrowed, and is NULL unless `rc` is RC_OK. RC_NOT_LEADER; RC_NOT_FOUND: there are fewer messages.
typedef void queue_peek_fn(void *ctx, enum rc rc, const struct stored_message *m, uint32_t delivery_count);
// Position 1 is the next to be delivered. `done` runs inside the call if the message is in memory.
void queue_peek_read(struct queue_service *q, uint64_t group, uint64_t position, queue_peek_fn *done,
                     void *ctx);
