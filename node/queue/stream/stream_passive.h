// SPDX-License-Identifier: Apache-2.0
// The batches of stream_standby.h, and what a leader does in each role. Private to this folder.
//
// A batch begins with its kind (u8).
//   PASSIVE_CHUNKS:  the position that it follows and the one that it reaches. Then, for each chunk, whether
//   it
//                    starts a segment (u8), its hash (u64) and a struct stream_copy with its sequences.
//   PASSIVE_SETTLED: the primary's epoch, first offset and end (u64 each), and then tracking items.
#pragma once
#include "node/queue/stream_standby.h"

struct stream_replica;

// The values of these two are sent.
enum passive_batch_kind { PASSIVE_CHUNKS = 1, PASSIVE_SETTLED = 2 };
enum passive_verdict {
    PASSIVE_STORED,
    PASSIVE_MALFORMED,
    PASSIVE_MISPLACED,
    PASSIVE_NO_COPY,
    PASSIVE_VERDICTS
};

// Pure. PASSIVE_STORED if a copy at this position, whose log ends at `end`, can take the batch.
enum passive_verdict passive_judge(struct span batch, const struct stream_position *at, uint64_t end);

bool passive_takes_publishes(const struct stream_replica *r);
bool passive_owes_gap(const struct stream_replica *r);
// These two need a writer that has loaded.
void passive_leave_gap(struct stream_replica *r);  // If it owes one.
enum passive_verdict passive_write(struct stream_replica *r, struct span batch, struct buf *position);
