// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/streams/osiris_chunk.h"
#include "node/message/internal.h"
#include "proto/stream_entry.h"
#include <libdeflate.h>

enum { MAGIC = 0x50 };
enum { ITEM_SEQUENCE, ITEM_OFFSET, ITEM_TIMESTAMP };

bool osiris_chunk_read_head(struct span head, struct osiris_chunk *out)
{
    struct reader r = reader_of(head);
    const uint8_t magic = reader_u8(&r);
    *out = (struct osiris_chunk){.type = reader_u8(&r)};
    out->copy.entries = reader_u16be(&r);
    out->copy.records = reader_u32be(&r);
    out->copy.timestamp_ms = (int64_t)reader_u64be(&r);
    reader_u64be(&r);  // The epoch.
    out->copy.first_offset = reader_u64be(&r);
    out->crc = reader_u32be(&r);
    out->data_bytes = reader_u32be(&r);
    out->trailer_bytes = reader_u32be(&r);
    out->filter_bytes = (uint8_t)(reader_u32be(&r) >> 24);
    return !r.is_bad && magic == MAGIC && out->type <= OSIRIS_SNAPSHOT;
}

bool osiris_chunk_read_rest(struct reader *r, struct osiris_chunk *c)
{
    c->copy.data = reader_span(r, c->data_bytes);
    c->trailer = reader_span(r, c->trailer_bytes);
    return !r->is_bad && libdeflate_crc32(0, c->copy.data.ptr, c->data_bytes) == c->crc;
}

uint64_t osiris_chunk_bytes(const struct osiris_chunk *c)
{
    return (uint64_t)OSIRIS_HEAD_BYTES + c->filter_bytes + c->data_bytes + c->trailer_bytes;
}

bool osiris_chunk_tracking(const struct osiris_chunk *c, struct span *items)
{
    if (c->type == OSIRIS_MESSAGES) {
        *items = c->trailer;
        return true;
    }
    struct reader r = reader_of(c->copy.data);
    *items = reader_str32be(&r);
    return reader_end(&r) == RC_OK && c->copy.records == 1;
}

// No client can store or read an item with a timestamp.
bool osiris_tracking_apply(struct tracking *t, struct span items, bool is_snapshot)
{
    for (struct reader r = reader_of(items); reader_left(&r) > 0;) {
        const uint8_t kind = reader_u8(&r);
        struct tracking_item item = {.kind = kind == ITEM_OFFSET ? TRACKING_OFFSET : TRACKING_SEQUENCE,
                                     .key = reader_str8(&r)};
        if (is_snapshot && kind == ITEM_SEQUENCE) {
            reader_u64be(&r);  // The chunk that last changed it.
        }
        item.value = reader_u64be(&r);
        if (r.is_bad || kind > ITEM_TIMESTAMP) {
            return false;
        }
        if (kind != ITEM_TIMESTAMP) {
            tracking_set(t, &item);
        }
    }
    return true;
}

bool osiris_entries_clean(struct span data, struct buf *to, struct buf *scratch)
{
    to->len = 0;
    for (struct reader r = reader_of(data); reader_left(&r) > 0;) {
        struct stream_wire_entry e;
        if (!stream_entry_read(&r, &e)) {
            return false;
        }
        if (e.is_batch) {
            if (e.compression == STREAM_COMPRESSION_NONE && stream_entry_batch_is_valid(&e, UINT32_MAX) &&
                message_remove_internal(MESSAGE_PART_SUB_BATCH, &e.body, scratch)) {
                e.uncompressed_bytes = (uint32_t)e.body.len;
            }
            buf_u8(to, (uint8_t)(0x80 | e.compression << 4));
            buf_u16be(to, e.records);
            buf_u32be(to, e.uncompressed_bytes);
        } else {
            message_remove_internal(MESSAGE_PART_STREAM_ENTRY, &e.body, scratch);
        }
        buf_str32be(to, e.body);
    }
    return true;
}
