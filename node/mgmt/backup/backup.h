// SPDX-License-Identifier: Apache-2.0
// What the node's operations for backup and restore share. docs/management-protocol.md lists them.
// Thread: worker 0.
#pragma once
#include "node/mgmt/backup/backup_batch.h"
#include "node/mgmt/operation.h"

// The queue that the request names in "queue", which unlike an argument may hold any bytes. NULL: answered.
const struct broker_queue *request_backup_queue(struct mgmt_request *r);
// The answer that carries a batch. `cursor`, which it takes, is NULL for the last one.
json_t *backup_batch_answer(struct span batch, uint64_t messages, json_t *cursor);
// backup_export.c: backup_read for a type that has a driver.
void backup_export(struct mgmt_request *r, const struct broker_queue *q);
