// SPDX-License-Identifier: Apache-2.0
// Several stored chunks that are delivered as one.
//
// A consumer gives credit by the chunk, and a chunk holds only what arrived in one turn of the leader. So a
// consumer that is behind gets consecutive chunks under one header, and its credit buys more messages without
// any publish having waited for a larger chunk.
#pragma once
#include "node/queue/stream.h"

enum {
    JOIN_LAG_MIN = 1000,  // A consumer that is fewer messages behind gets the chunks as they are stored.
    JOIN_SPAN_MS = 10,    // Messages get the first chunk's timestamp, so it is at most this much too early.
    // More than the 10,000 messages that client libraries publish without a confirm, so that one credit
    // buys what a publisher sends in the same time.
    JOIN_ENTRIES_MAX = 16384,
    JOIN_DATA_BYTES_MAX = 1 << 20,  // The default size of a frame, even if the client allows larger ones.
};

struct joined_chunk {
    uint8_t first_header[STREAM_CHUNK_HEADER_BYTES];
    uint64_t first_offset;
    int64_t timestamp_ms;
    uint32_t records, entries;
    uint32_t data_bytes, data_crc;
};

struct joined_chunk joined_chunk_of(const struct stream_chunk *first);
// Whether `next` may follow, in a frame of at most `frame_max` bytes.
bool joined_chunk_takes(const struct joined_chunk *j, const struct stream_chunk *next, uint32_t frame_max);
void joined_chunk_add(struct joined_chunk *j, const struct stream_chunk *next);
void joined_chunk_write_header(const struct joined_chunk *j, uint8_t out[STREAM_CHUNK_HEADER_BYTES]);
