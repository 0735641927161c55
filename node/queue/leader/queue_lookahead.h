// SPDX-License-Identifier: Apache-2.0
// Feeds a preview (node/queue/fifo/queue_preview.h) with the entries of a leader's log, and limits the time
// that is spent on copying the state. Thread: the service's worker.
#pragma once
#include "node/queue/fifo/queue_preview.h"
#include "node/queue/wire/queue_parts.h"

// A zeroed one has no preview.
struct queue_lookahead {
    struct queue_preview preview;
    bool has_preview;
    uint64_t index;            // The last entry that the preview has applied.
    uint64_t copy_from_index;  // No copy is made before this entry is applied,
    uint64_t copy_from_ns;     // or before this time.
};

// Makes the preview, with at most `ready_max` ready messages. Returns false if the log has nothing to look
// ahead to, the state cannot be copied, or it is too soon for another copy.
bool queue_lookahead_begin(struct queue_lookahead *l, struct queue_replica *r, uint32_t ready_max);
// Applies the next entry, and adds its effects to `fx` unless that is NULL. Returns false if there is no next
// entry, or the preview could not pass it and has ended.
bool queue_lookahead_next(struct queue_lookahead *l, struct queue_replica *r, struct queue_effects *fx);
void queue_lookahead_end(struct queue_lookahead *l);  // It may have no preview.
