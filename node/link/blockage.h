// SPDX-License-Identifier: Apache-2.0
// What a link does with its source while its destination takes nothing.
//
// At first it pauses the source. But RabbitMQ closes a connection that is not read for 30 s, and counts its
// deliveries as failed. So after a while a remote source is read on, and its deliveries are ignored until
// they can be requeued. The prefetch count bounds how many come.
#pragma once
#include <stdint.h>

enum { BLOCKAGE_PAUSE_MS = 10000 };

enum blockage_state {
    BLOCKAGE_NONE,      // The destination is writable, or the source may be paused for any time.
    BLOCKAGE_PAUSED,    // Until `pause_ends_ns`.
    BLOCKAGE_IGNORING,  // Until the link has requeued the deliveries and calls blockage_end.
};

// It starts zeroed.
struct blockage {
    enum blockage_state state;
    uint64_t pause_ends_ns;
};

// `is_blocked`: the destination takes nothing, and the source is of the kind that must be read.
void blockage_update(struct blockage *b, bool is_blocked, uint64_t now_ns);
void blockage_end(struct blockage *b);

// When blockage_update must be called again, or UINT64_MAX.
static inline uint64_t blockage_next(const struct blockage *b)
{
    return b->state == BLOCKAGE_PAUSED ? b->pause_ends_ns : UINT64_MAX;
}
