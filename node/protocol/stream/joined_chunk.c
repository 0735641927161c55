// SPDX-License-Identifier: Apache-2.0
// The header of joined chunks. Its checksum is combined from the stored ones without reading the data, so the
// client still checks the bytes against what the leader wrote.
#include "node/protocol/stream/joined_chunk.h"
#include "node/base/buf.h"
#include "node/base/reader.h"
#include <zlib.h>

// Positions in the header of a chunk.
enum { ENTRIES_AT = 2, RECORDS_AT = 4, EPOCH_AT = 16, CRC_AT = 32, DATA_BYTES_AT = 36 };
// The frame's size, key and version, the subscription, the committed chunk and the header.
enum { DELIVER_HEAD_BYTES = 4 + 2 + 2 + 1 + 8 + STREAM_CHUNK_HEADER_BYTES };

static uint32_t crc_of(const struct stream_chunk *chunk)
{
    struct reader r = reader_of(span_of(chunk->header + CRC_AT, sizeof(uint32_t)));
    return reader_u32be(&r);
}

struct joined_chunk joined_chunk_of(const struct stream_chunk *first)
{
    struct joined_chunk j = {.first_offset = first->first_offset,
                             .timestamp_ms = first->timestamp_ms,
                             .records = first->records,
                             .entries = first->entries,
                             .data_bytes = first->data_bytes,
                             .data_crc = crc_of(first)};
    memcpy(j.first_header, first->header, sizeof(j.first_header));
    return j;
}

bool joined_chunk_takes(const struct joined_chunk *j, const struct stream_chunk *next, uint32_t frame_max)
{
    // Stored offsets and chunks that a filter has skipped leave gaps.
    if (next->first_offset != j->first_offset + j->records) {
        return false;
    }
    if (next->timestamp_ms - j->timestamp_ms > JOIN_SPAN_MS ||
        memcmp(next->header + EPOCH_AT, j->first_header + EPOCH_AT, sizeof(uint64_t)) != 0) {
        return false;
    }
    const uint64_t bytes = (uint64_t)j->data_bytes + next->data_bytes;
    return j->entries + next->entries <= JOIN_ENTRIES_MAX && bytes <= JOIN_DATA_BYTES_MAX &&
           bytes + DELIVER_HEAD_BYTES <= frame_max;
}

void joined_chunk_add(struct joined_chunk *j, const struct stream_chunk *next)
{
    j->data_crc = (uint32_t)crc32_combine(j->data_crc, crc_of(next), next->data_bytes);
    j->data_bytes += next->data_bytes;
    j->records += next->records;
    j->entries += next->entries;
}

void joined_chunk_write_header(const struct joined_chunk *j, uint8_t out[STREAM_CHUNK_HEADER_BYTES])
{
    memcpy(out, j->first_header, STREAM_CHUNK_HEADER_BYTES);
    struct buf header = {.ptr = out, .len = ENTRIES_AT, .cap = STREAM_CHUNK_HEADER_BYTES};
    buf_u16be(&header, (uint16_t)j->entries);
    header.len = STREAM_CHUNK_HEADER_BYTES;
    buf_patch_u32be(&header, RECORDS_AT, j->records);
    buf_patch_u32be(&header, CRC_AT, j->data_crc);
    buf_patch_u32be(&header, DATA_BYTES_AT, j->data_bytes);
}
