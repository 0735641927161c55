// SPDX-License-Identifier: Apache-2.0
// What a connection has yet to send: frames in a buffer, and between them the data of chunks, which stays in
// the stream's memory until the socket has taken it.
#pragma once
#include "node/base/buf.h"
#include "node/net/protocol.h"
#include "node/queue/stream.h"

struct stream_output {
    struct buf frames;    // Append frames here.
    size_t frames_taken;  // Bytes at the front of `frames` that were sent.
    struct list chunks;   // Oldest first.
    size_t chunk_bytes;   // Of all chunks, not yet sent.
};

void stream_output_init(struct stream_output *o);
void stream_output_deinit(struct stream_output *o);
// Appends a chunk's data, without its header.
void stream_output_add_chunk(struct stream_output *o, const struct stream_chunk *chunk);
// As `output` and `output_taken` of struct protocol.
int stream_output_show(struct stream_output *o, struct output_part *parts, int max);
void stream_output_taken(struct stream_output *o, size_t bytes);

static inline size_t stream_output_frame_bytes(const struct stream_output *o)
{
    return o->frames.len - o->frames_taken;
}

static inline size_t stream_output_bytes(const struct stream_output *o)
{
    return stream_output_frame_bytes(o) + o->chunk_bytes;
}
