// SPDX-License-Identifier: Apache-2.0
// Splitting a payload that is too large for one frame into parts, and reassembling it.
#pragma once
#include "node/base/block.h"
#include <sys/uio.h>

// Selects at most `most` bytes of the ranges, from `offset` on, and returns how many those are. `out` needs
// room for `count` ranges and may be `ranges` itself.
size_t parts_cut(const struct iovec *ranges, int count, size_t offset, size_t most, struct iovec *out,
                 int *out_count);

enum { ASSEMBLY_GROWTH = 16 };

// A payload that is arriving. A zeroed one is empty. Whatever size the sender announces, it reserves at most
// ASSEMBLY_GROWTH times the bytes that have arrived, and touches only those.
struct assembly {
    struct buf bytes;
    uint64_t offset;  // Where the next part must start.
    // The owner may set these two while it is empty.
    uint32_t headroom;  // This many uninitialised bytes precede the payload in `bytes`.
    bool is_summed;     // Take the CRC32C while copying, for assembly_take_block. Needs a headroom of 0.
    uint32_t sum;       // Of the first `summed` bytes.
    size_t summed;
};

// Appends the part at `offset` of a payload of `total` bytes (UINT64_MAX if that is not known). Returns RC_OK
// if the payload is now whole, and otherwise RC_MORE. RC_MALFORMED means that the part does not follow the
// previous one or ends beyond the payload, and that nothing has changed.
MUST_USE enum rc assembly_add(struct assembly *a, uint64_t offset, uint64_t total, struct span part);
// Makes room in `b` for `n` bytes that have arrived, and within ASSEMBLY_GROWTH for the `later` ones.
void assembly_reserve(struct buf *b, size_t n, uint64_t later);
// Gives the bytes that are held, which must not be none, as a block. Further parts may follow.
struct block *assembly_take_block(struct assembly *a);
// Drops the first `n` bytes that are held. Further parts may follow.
void assembly_consume(struct assembly *a, size_t n);
// Frees the memory. The next part must start at offset 0.
void assembly_reset(struct assembly *a);

static inline struct span assembly_span(const struct assembly *a)
{
    return a->bytes.len == 0 ? span_of(NULL, 0)
                             : span_of(a->bytes.ptr + a->headroom, a->bytes.len - a->headroom);
}
