// SPDX-License-Identifier: Apache-2.0
// Numbers in groups of seven bits, the lowest first.
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"

static inline void put_varint(struct buf *out, uint64_t n)
{
    for (; n >= 0x80; n >>= 7) {
        buf_u8(out, (uint8_t)(n | 0x80));
    }
    buf_u8(out, (uint8_t)n);
}

static inline uint64_t read_varint(struct reader *r)
{
    uint64_t n = 0;
    for (unsigned shift = 0; shift < 64; shift += 7) {
        const uint8_t byte = reader_u8(r);
        n |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            break;
        }
    }
    return n;
}
