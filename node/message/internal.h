// SPDX-License-Identifier: Apache-2.0
// Removes from what comes from outside the annotations and headers that only the broker may write
// (docs/reference/conversion.md). Every way into the broker calls this. Pure, like message.h.
#pragma once
#include "node/base/buf.h"

enum message_part {
    MESSAGE_PART_HEADERS,  // A checked field table without its length.
    MESSAGE_PART_AMQP10,   // An encoded AMQP 1.0 message. Other bytes are left as they are.
    // The same for a stream. One that has come from a stream of Warren's keeps its original properties.
    MESSAGE_PART_STREAM_ENTRY,
    MESSAGE_PART_SUB_BATCH,  // A checked series of messages, each behind its length (u32, big-endian).
    MESSAGE_PART_OUTCOME,    // The annotations that a consumer adds, as valid entries of annotate.h.
};

// Returns false, and copies nothing, if there is nothing to remove. Otherwise `*bytes` then lies in
// `storage`, which is overwritten and must not hold the input.
bool message_remove_internal(enum message_part part, struct span *bytes, struct buf *storage);
