// SPDX-License-Identifier: Apache-2.0
// Positions tell a consumer which messages had arrived when it asked the queue. Pure; any thread.
//
// A message has arrived after that question if queue_message.position is above queue_info.position. When it
// is delivered, no earlier one of its priority is ready any more. That holds across elections and restarts.
//
// The position 0 says nothing. It is that of a message which may overtake others, by a raised priority or by
// its group.
#pragma once
#include <stdint.h>

// The term is needed because a classic queue uses the indexes again that it has lost in a crash.
static inline uint64_t queue_position(uint64_t term, uint64_t index)
{
    enum { INDEX_BITS = 43 };  // As in a queue_ref.
    return term >> (64 - INDEX_BITS) == 0 ? term << INDEX_BITS | index : 0;
}
