// SPDX-License-Identifier: Apache-2.0
// Copying a stream to a standby site, and passive streams (docs/reference/standby.md).
//
// The primary's functions give batches, and the standby's leader checks and stores them. Neither side keeps
// anything between two calls. Threads are as in stream.h, and any node may make any call. `done` is called
// exactly once and later, and what it gets is borrowed. RC_NOT_FOUND means that the stream has been deleted,
// and RC_NO_QUORUM that no leader answers.
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"
#include "node/queue/queue_role.h"
#include "node/queue/stream.h"

#define STREAM_SKIP_OFFSETS_MAX (UINT64_C(1) << 40)  // The gap that a promotion may leave.

// How far a copy has come. It is stored in the copy's log, and is all zeros at first.
struct stream_position {
    uint64_t next;          // The offsets before this one are copied or skipped.
    uint64_t chunk_offset;  // The first offset of the last copied chunk,
    uint64_t chunk_hash;    // and a hash of its header. It is 0 if there is no such chunk.
    uint64_t epoch;         // The primary's epoch in which that chunk was last found.
    // The primary's range of offsets when its stored offsets and its retention were last applied.
    uint64_t settled_first, settled_end;
};
void stream_position_put(struct buf *to, const struct stream_position *p);
void stream_position_read(struct reader *r, struct stream_position *out);

// ---- on the primary ----

// The committed offsets, from a leader that this worker's metadata knows no successor of.
struct stream_extent {
    uint64_t epoch, first, end;
    uint64_t bytes;  // On disk.
};
typedef void stream_extent_fn(void *ctx, enum rc rc, const struct stream_extent *extent);
void stream_standby_extent(struct stream_service *s, uint64_t stream, stream_extent_fn *done, void *ctx);
// Whether a copy lacks nothing of the extent, so that no chunks need to be read.
bool stream_position_covers(const struct stream_position *p, const struct stream_extent *extent);
// An estimate from the average size of a message.
uint64_t stream_position_bytes_behind(const struct stream_position *p, const struct stream_extent *extent);

struct stream_standby_batch {
    struct span bytes;  // For stream_standby_write.
    uint64_t count;     // Of its messages, or of its stored offsets and sequences.
    uint64_t skipped;   // Offsets that retention removed after the copy had begun and before it had them.
};
typedef void stream_standby_batch_fn(void *ctx, enum rc rc, const struct stream_standby_batch *batch);

// Reads the stored offsets, the publishers' sequences and the start of the log. These can suppress messages,
// so they are read before a round's cut, and written only when the round has stored all its messages.
void stream_standby_read_settled(struct stream_service *s, uint64_t stream,
                                 const struct stream_extent *extent, stream_standby_batch_fn *done,
                                 void *ctx);
// Reads the chunks that follow `from`, up to the extent's end or the first that passes `bytes_max`. Call it
// until the position covers the extent. RC_CONFLICT: the stream has lost offsets that the copy has. RC_STALE:
// some of the extent has gone, so the round must end. RC_CORRUPT: a chunk is damaged on every replica.
void stream_standby_read_chunks(struct stream_service *s, uint64_t stream, const struct stream_position *from,
                                const struct stream_extent *extent, size_t bytes_max,
                                stream_standby_batch_fn *done, void *ctx);

// ---- on the standby: each answer describes what is committed ----

// Stores a copy of the batch. An empty one only asks for the position. RC_INVALID: it is malformed.
// RC_CONFLICT: it follows another position, which an election during the write can also cause. RC_DENIED: the
// stream is no copy any more. A refused batch changes nothing.
typedef void stream_position_fn(void *ctx, enum rc rc, const struct stream_position *position);
void stream_standby_write(struct stream_service *s, uint64_t stream, struct span batch,
                          stream_position_fn *done, void *ctx);

// ---- on both ----

// Whether this worker leads the stream in that role, and has committed what it accepted in another. The log
// does not hold the role: a later leader needs a later grant, and so knows of it from the metadata.
bool stream_has_role(struct stream_service *s, uint64_t stream, enum queue_role role);
// Whether this worker's replica of a copy has ever lost chunks. It is false until the log is open.
bool stream_has_lost_chunks(struct stream_service *s, uint64_t stream);
