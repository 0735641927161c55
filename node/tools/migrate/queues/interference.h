// SPDX-License-Identifier: Apache-2.0
// Nothing identifies a message across two readings of a queue, so they are matched by body and place. That is
// right if the second reading gets the messages of the first, in their order. This file collects the signs
// that it may not have, and counts the matches that are then in doubt.
#pragma once
#include "node/base/map.h"
#include "node/tools/migrate/queues/amqp10_origin.h"
#include "node/tools/migrate/queues/batch.h"

// It covers one first reading and its second.
struct interference {
    uint32_t matched;  // Stored messages whose form rests on a match.
    // A message that was delivered before, but not to the first reading, may have come in the second.
    bool has_stranger;
    bool has_shift;            // A message of the first reading may have left, so that others have moved up.
    bool has_returned_behind;  // The messages behind those of the first reading may have been delivered
                               // before.
    bool has_twins;            // Two messages of the first reading have one body, and must not be confused.
    struct map bodies;         // A checksum -> the origin of the first message with it.
};

void interference_init(struct interference *i);
void interference_deinit(struct interference *i);
// Notes a message of the first reading. One that `is_kept` may be stored as it was read then.
void interference_note(struct interference *i, const struct origin_note *note, bool is_kept);

// What the command itself holds of the queue.
struct own_share {
    uint32_t messages, consumers;
};
// Returns how many messages are ready, and notes a stranger if another client holds any.
uint32_t interference_count_ready(struct interference *i, struct batch *b, struct own_share own);
// Whether the signs so far put a match in doubt.
bool interference_doubts(const struct interference *i);
// Adds the matches that are in doubt to the batch's `unproven`. Each is added only once.
void interference_judge(struct interference *i, struct batch *b);
