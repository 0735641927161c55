// SPDX-License-Identifier: Apache-2.0
// Entries, as streams store them in chunks and as the stream protocol carries them. An entry is one message
// or a sub-batch.
//
//   message:    0 (1 bit), length (31 bits), the message
//   sub-batch:  1 (1 bit), compression (3 bits), 4 unused bits, message count (16 bits),
//               uncompressed length (32 bits), length (32 bits), the messages as entries, perhaps compressed
//
// The functions are inline because they run once for every message.
#pragma once
#include "node/base/reader.h"

enum {
    STREAM_COMPRESSION_NONE = 0,
    STREAM_COMPRESSION_LAST = 4,  // 1 to 4 are gzip, snappy, lz4 and zstd.
    STREAM_ENTRY_LENGTH_BYTES = 4,
};

struct stream_wire_entry {
    struct span body;
    uint32_t uncompressed_bytes;  // Sub-batch only: the publisher's claim.
    uint16_t records;             // The offsets that the entry takes; 1 for a message.
    uint8_t compression;
    bool is_batch;
};

// Returns false, and marks the reader as bad, if the entry is cut short.
static inline bool stream_entry_read(struct reader *r, struct stream_wire_entry *out)
{
    const uint32_t word = reader_u32be(r);
    if (word >> 31 == 0) {
        *out = (struct stream_wire_entry){.body = reader_span(r, word), .records = 1};
        return !r->is_bad;
    }
    *out = (struct stream_wire_entry){
        .is_batch = true, .compression = word >> 28 & 7, .records = (uint16_t)(word >> 8)};
    const uint32_t middle = reader_u16be(r);
    out->uncompressed_bytes = word << 24 | middle << 8 | reader_u8(r);
    out->body = reader_str32be(r);
    return !r->is_bad;
}

// Whether a sub-batch may be stored. The broker never decompresses, so it can only check that the claims of
// a compressed one are plausible. An uncompressed one must hold exactly the messages that it claims.
static inline bool stream_entry_batch_is_valid(const struct stream_wire_entry *e, uint64_t uncompressed_max)
{
    if (e->records == 0 || e->uncompressed_bytes > uncompressed_max ||
        (uint32_t)e->records * STREAM_ENTRY_LENGTH_BYTES > e->uncompressed_bytes ||
        e->compression > STREAM_COMPRESSION_LAST) {
        return false;
    }
    if (e->compression != STREAM_COMPRESSION_NONE) {
        return e->body.len > 0;
    }
    struct reader r = reader_of(e->body);
    for (uint32_t i = 0; i < e->records && !r.is_bad; i++) {
        reader_str32be(&r);
    }
    return reader_end(&r) == RC_OK;
}
