// SPDX-License-Identifier: Apache-2.0
// Grants an epoch to a queue whose leader and members are chosen through the metadata store.
#pragma once
#include "node/broker/broker.h"
#include "node/queue/queue_driver.h"

// Replaces the members and the epoch in the queue's record, provided that it still has `record->version`. One
// member may have replica id 0, and then gets a new id. `settings` and `is_new` are not read. The result is
// RC_CONFLICT or RC_NOT_FOUND if the record has changed.
void broker_queue_grant(struct broker *b, const struct queue_record *record, broker_done_fn *done, void *ctx);
