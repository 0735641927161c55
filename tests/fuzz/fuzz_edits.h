// SPDX-License-Identifier: Apache-2.0
// Reads a fuzzer's input as edits to valid bytes, for formats whose magic numbers and names it would take
// long to find. The edits can also replace everything.
#pragma once
#include "node/base/reader.h"
#include "tests/fuzz/fuzz_main.h"

enum {
    EDIT_CUT,
    EDIT_APPEND,
    EDIT_REPEAT,
    EDIT_KINDS = 8,
    EDIT_BYTES = 4
};  // The other kinds change one byte.

static inline void fuzz_edit(struct buf *bytes, struct reader *edits)
{
    while (reader_left(edits) >= EDIT_BYTES) {
        const int kind = reader_u8(edits) % EDIT_KINDS;
        const size_t at = reader_u16(edits) % (bytes->len + 1);
        const uint8_t value = reader_u8(edits);
        if (kind == EDIT_CUT) {
            bytes->len = at;
        } else if (kind == EDIT_APPEND) {
            buf_span_bytes(bytes, reader_span(edits, value));
        } else if (kind == EDIT_REPEAT && at + value <= bytes->len) {
            buf_reserve(bytes, value);
            buf_bytes(bytes, bytes->ptr + at, value);
        } else if (at < bytes->len) {
            bytes->ptr[at] ^= value;
        }
    }
}

#ifndef FUZZ_ENGINE
// The first byte chooses what is edited.
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    for (uint64_t left = 1 + EDIT_BYTES * rng_below(rng, 4); left > 0; left--) {
        buf_u8(to, (uint8_t)rng_next(rng));
    }
}
#endif
