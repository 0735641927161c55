// SPDX-License-Identifier: Apache-2.0
#include "node/link/standby/packet.h"
#include "node/base/crc32c.h"
#include "node/base/minmax.h"

enum { SUMMED_HEAD_BYTES = STANDBY_PACKET_HEAD_BYTES - 4, KEPT_BYTES = 2 << 20 };

static uint32_t sum_of(const struct standby_packet *p)
{
    const uint32_t sum = p->text.len > 0 ? crc32c(0, p->text.ptr, p->text.len) : 0;
    return p->attachment.len > 0 ? crc32c(sum, p->attachment.ptr, p->attachment.len) : sum;
}

void standby_packet_put(struct buf *to, const struct standby_packet *p)
{
    assert(p->text.len <= UINT32_MAX);
    assert(p->attachment.len <= UINT32_MAX);
    const size_t start = to->len;
    buf_reserve(to, STANDBY_PACKET_HEAD_BYTES + p->text.len + p->attachment.len);
    buf_u32(to, p->number);
    buf_u32(to, (uint32_t)p->text.len);
    buf_u32(to, (uint32_t)p->attachment.len);
    buf_u32(to, sum_of(p));
    buf_u32(to, crc32c(0, to->ptr + start, SUMMED_HEAD_BYTES));
    buf_span_bytes(to, p->text);
    buf_span_bytes(to, p->attachment);
}

static bool fill(struct buf *bytes, struct reader *input, size_t size)
{
    if (bytes->len < size && reader_left(input) > 0) {
        buf_span_bytes(bytes, reader_span(input, min_size(size - bytes->len, reader_left(input))));
    }
    return bytes->len >= size;
}

enum rc standby_packet_read(struct standby_packet_reader *r, struct reader *input, struct standby_packet *out)
{
    if (r->is_whole) {
        r->is_whole = false;
        r->bytes.len = 0;
        buf_shrink(&r->bytes, KEPT_BYTES);
    }
    if (!fill(&r->bytes, input, STANDBY_PACKET_HEAD_BYTES)) {
        return RC_MORE;
    }
    struct reader head = reader_of(buf_span(&r->bytes));
    out->number = reader_u32(&head);
    const size_t text_bytes = reader_u32(&head);
    const size_t attachment_bytes = reader_u32(&head);
    const uint32_t sum = reader_u32(&head);
    if (reader_u32(&head) != crc32c(0, r->bytes.ptr, SUMMED_HEAD_BYTES)) {
        return RC_CORRUPT;
    }
    if (text_bytes > r->text_bytes_max || attachment_bytes > r->attachment_bytes_max) {
        return RC_TOO_LARGE;
    }
    if (!fill(&r->bytes, input, STANDBY_PACKET_HEAD_BYTES + text_bytes + attachment_bytes)) {
        return RC_MORE;
    }
    struct reader whole = reader_of(buf_span(&r->bytes));
    reader_take(&whole, STANDBY_PACKET_HEAD_BYTES);
    out->text = reader_span(&whole, text_bytes);
    out->attachment = reader_span(&whole, attachment_bytes);
    r->is_whole = sum_of(out) == sum;
    return r->is_whole ? RC_OK : RC_CORRUPT;
}
