// SPDX-License-Identifier: Apache-2.0
// How far a stored offset is behind, and whether retention has passed it. Pure.
//
// Storing an offset takes up an offset, so a consumer that has read everything is still short of the log's
// end, and of its start once the messages have expired. The lag therefore counts up to the last message. And
// the leader notes where the consumers that had read everything go on (TRACKING_RESUME), and which offsets
// before a new segment hold no message, for those that store later.
#pragma once
#include "node/queue/stream/stream_tracking.h"

struct lag_bounds {
    uint64_t first;         // The first offset that retention has left.
    uint64_t messages_end;  // The offset behind the last message; `first` if there is none.
    bool has_max_age;
};

struct lag_entry {
    struct span reference;  // Borrowed from the tracking.
    uint64_t offset;
    uint64_t next;  // No message lies between `offset` and this one.
};

// Calls `each` for every stored offset, the least recently stored first.
void lag_each(const struct tracking *t, const struct lag_bounds *b,
              void (*each)(void *ctx, const struct lag_entry *e), void *ctx);

static inline uint64_t lag_behind(uint64_t next, uint64_t end)
{
    return end > next ? end - next : 0;
}

// The next chunk begins at `at`, and has messages or starts a segment. This notes that the consumers which
// have read everything go on there. Without `starts_segment` it looks only at the `recent` latest references.
void lag_note_chunk(struct tracking *t, const struct lag_bounds *b, uint64_t at, bool starts_segment,
                    uint64_t recent);
