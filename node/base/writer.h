// SPDX-License-Identifier: Apache-2.0
// Appends fields to a buffer with one check of its capacity for all of them, where buf.h has one for each.
// It is for encoders that run for every message and know the most that they will write.
//
// The buffer must not be used between writer_open and writer_close.
#pragma once
#include "node/base/buf.h"

enum { WRITER_VARINT_BYTES_MAX = 10 };

struct writer {
    uint8_t *at;         // Where the next field goes.
    const uint8_t *end;  // Of the bytes that were reserved.
};

// `bytes_max` must not be 0.
static inline struct writer writer_open(struct buf *b, size_t bytes_max)
{
    buf_reserve(b, bytes_max);
    uint8_t *const at = b->ptr + b->len;
    return (struct writer){.at = at, .end = at + bytes_max};
}

static inline void writer_close(const struct writer *w, struct buf *b)
{
    assert(w->at <= w->end);
    b->len = (size_t)(w->at - b->ptr);
}

static inline void writer_bytes(struct writer *w, const void *from, size_t len)
{
    if (len > 0) {
        memcpy(w->at, from, len);
        w->at += len;
    }
}

static inline void writer_u8(struct writer *w, uint8_t v)
{
    *w->at++ = v;
}

static inline void writer_u16be(struct writer *w, uint16_t v)
{
    v = __builtin_bswap16(v);
    writer_bytes(w, &v, sizeof(v));
}

static inline void writer_u32be(struct writer *w, uint32_t v)
{
    v = __builtin_bswap32(v);
    writer_bytes(w, &v, sizeof(v));
}

static inline void writer_u64be(struct writer *w, uint64_t v)
{
    v = __builtin_bswap64(v);
    writer_bytes(w, &v, sizeof(v));
}

static inline void writer_str8(struct writer *w, struct span s)
{
    assert(s.len <= UINT8_MAX);
    writer_u8(w, (uint8_t)s.len);
    writer_bytes(w, s.ptr, s.len);
}

static inline void writer_str32be(struct writer *w, struct span s)
{
    assert(s.len <= UINT32_MAX);
    writer_u32be(w, (uint32_t)s.len);
    writer_bytes(w, s.ptr, s.len);
}

// As in varint.h.
static inline void writer_varint(struct writer *w, uint64_t n)
{
    for (; n >= 0x80; n >>= 7) {
        writer_u8(w, (uint8_t)(n | 0x80));
    }
    writer_u8(w, (uint8_t)n);
}
