// SPDX-License-Identifier: Apache-2.0
// The batches in which a backup holds messages, both in its file and between warrenctl and a node
// (docs/formats.md). A batch of a stream is a sequence of struct stream_copy instead. Any thread.
#pragma once
#include "node/base/reader.h"
#include "node/queue/queue_scan.h"

// A batch ends with the message that takes it beyond this. Its buffers then usually stay within a megabyte,
// which the allocator reuses; a larger one is mapped afresh, and its page faults cost more than the copying.
enum { BACKUP_BATCH_BYTES = 896 << 10 };

void backup_message_put(struct buf *to, const struct queue_scanned *m);
// Reads the next message, without an id. Its routing keys are kept in `keys`, which is overwritten. Returns
// false if it is malformed.
MUST_USE bool backup_message_read(struct reader *r, struct buf *keys, struct queue_scanned *out);
// Checks a whole batch, and adds the number of its messages to *count.
MUST_USE bool backup_batch_check(struct span batch, bool is_stream, uint64_t *count);
