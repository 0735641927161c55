// SPDX-License-Identifier: Apache-2.0
#include "node/queue/stream/stream_copy.h"
#include "node/queue/queue_export_offset.h"
#include "node/queue/stream/stream_tracking.h"
#include "proto/stream_entry.h"

void stream_copy_encode(const struct stream_copy *c, struct buf *to)
{
    buf_u64(to, c->first_offset);
    buf_u64(to, (uint64_t)c->timestamp_ms);
    buf_u32(to, c->records);
    buf_u16(to, c->entries);
    buf_str8(to, c->bloom);
    buf_str32(to, c->tracking);
    buf_str32(to, c->data);
}

static bool has_its_counts(const struct stream_copy *c)
{
    struct reader r = reader_of(c->data);
    struct stream_wire_entry entry;
    uint64_t records = 0;
    for (uint32_t i = 0; i < c->entries && stream_entry_read(&r, &entry); i++) {
        records += entry.records;
    }
    return reader_end(&r) == RC_OK && records == c->records && records <= INT32_MAX;
}

static bool has_valid_tracking(const struct stream_copy *c)
{
    struct reader r = reader_of(c->tracking);
    for (struct tracking_item item; reader_left(&r) > 0;) {
        if (!tracking_item_next(&r, &item) || item.kind > TRACKING_OFFSET) {
            return false;
        }
    }
    return true;
}

size_t stream_copy_decode(struct span bytes, struct stream_copy *out)
{
    struct reader r = reader_of(bytes);
    out->first_offset = reader_u64(&r);
    out->timestamp_ms = (int64_t)reader_u64(&r);
    out->records = reader_u32(&r);
    out->entries = reader_u16(&r);
    out->bloom = reader_str8(&r);
    out->tracking = reader_str32(&r);
    out->data = reader_str32(&r);
    const bool is_valid =
        !r.is_bad && out->first_offset < INT64_MAX && has_its_counts(out) && has_valid_tracking(out);
    return is_valid ? r.pos : 0;
}

bool queue_export_first_offset(struct span parts, uint64_t *out)
{
    struct stream_copy copy;
    for (size_t size; (size = stream_copy_decode(parts, &copy)) > 0;) {
        if (copy.records > 0 || copy.first_offset > 0) {  // Others hold only tracking.
            *out = copy.first_offset;
            return true;
        }
        parts = span_of(parts.ptr + size, parts.len - size);
    }
    return false;
}
