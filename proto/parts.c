// SPDX-License-Identifier: Apache-2.0
#include "proto/parts.h"
#include "node/base/crc32c.h"
#include "node/base/mem.h"

size_t parts_cut(const struct iovec *ranges, int count, size_t offset, size_t most, struct iovec *out,
                 int *out_count)
{
    size_t len = 0;
    *out_count = 0;
    for (int i = 0; i < count && len < most; i++) {
        const struct iovec range = ranges[i];
        if (offset >= range.iov_len) {
            offset -= range.iov_len;
            continue;
        }
        const size_t n = range.iov_len - offset < most - len ? range.iov_len - offset : most - len;
        out[(*out_count)++] = (struct iovec){.iov_base = (uint8_t *)range.iov_base + offset, .iov_len = n};
        len += n;
        offset = 0;
    }
    return len;
}

// Growing may copy, so a payload of known size grows in large steps, and most are allocated once.
void assembly_reserve(struct buf *b, size_t n, uint64_t later)
{
    if (b->cap - b->len < n) {
        const size_t needed = b->len + n, spare = (ASSEMBLY_GROWTH - 1) * needed;
        b->cap = needed + (spare < later ? spare : later);
        b->ptr = mem_realloc(b->ptr, b->cap);
    }
}

enum rc assembly_add(struct assembly *a, uint64_t offset, uint64_t total, struct span part)
{
    assert(!a->is_summed || a->headroom == 0);
    if (offset != a->offset || offset > total || part.len > total - offset) {
        return RC_MALFORMED;
    }
    a->offset += part.len;
    const size_t headroom = a->bytes.len == 0 ? a->headroom : 0;
    if (total == UINT64_MAX) {
        buf_reserve(&a->bytes, headroom + part.len);
    } else {
        assembly_reserve(&a->bytes, headroom + part.len, total - a->offset);
    }
    a->bytes.len += headroom;
    if (a->is_summed && a->summed == a->bytes.len && part.len > 0) {
        a->sum = crc32c_copy(a->sum, buf_extend(&a->bytes, part.len), part.ptr, part.len);
        a->summed += part.len;
    } else {
        buf_span_bytes(&a->bytes, part);
    }
    return a->offset == total ? RC_OK : RC_MORE;
}

static void forget_sum(struct assembly *a)
{
    a->sum = 0;
    a->summed = 0;
}

struct block *assembly_take_block(struct assembly *a)
{
    assert(a->headroom == 0);
    const size_t len = a->bytes.len;
    struct block *b = block_adopt(&a->bytes);
    if (a->summed == len) {
        block_set_sum(b, 0, len, a->sum);
    }
    forget_sum(a);
    return b;
}

void assembly_consume(struct assembly *a, size_t n)
{
    assert(a->headroom == 0);
    buf_consume(&a->bytes, n);
    buf_shrink(&a->bytes, 0);
    forget_sum(a);
}

void assembly_reset(struct assembly *a)
{
    buf_deinit(&a->bytes);
    a->offset = 0;
    forget_sum(a);
}
