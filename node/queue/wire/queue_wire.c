// SPDX-License-Identifier: Apache-2.0
// Items on the wire (queue_wire.h).
#include "node/queue/wire/queue_wire.h"

size_t queue_item_begin(struct buf *to, enum queue_item_type type, uint64_t group,
                        struct queue_session_id session, uint32_t attach)
{
    size_t at = to->len;
    struct queue_item_wire w = {
        .type = (uint8_t)type,
        .group = group,
        .incarnation = session.incarnation,
        .counter = session.counter,
        .node = session.node,
        .attach = attach,
    };
    buf_bytes(to, &w, sizeof(w));
    return at;
}

void queue_item_set_flags(struct buf *to, size_t at, uint8_t flags)
{
    to->ptr[at + offsetof(struct queue_item_wire, flags)] = flags;
}

void queue_item_end(struct buf *to, size_t at)
{
    assert(to->len - at <= UINT32_MAX);
    buf_patch_u32(to, at, (uint32_t)(to->len - at));
}

enum rc queue_item_next(struct reader *r, struct queue_item *out)
{
    struct reader at = *r;
    const uint8_t *p = reader_take(&at, sizeof(struct queue_item_wire));
    if (!p) {
        return RC_MORE;
    }
    struct queue_item_wire w;
    memcpy(&w, p, sizeof(w));
    if (w.len < sizeof(w)) {
        return RC_MALFORMED;
    }
    struct span body = reader_span(&at, w.len - sizeof(w));
    if (at.is_bad) {
        return RC_MORE;
    }
    *out = (struct queue_item){
        .type = w.type,
        .credit = w.credit,
        .flags = w.flags,
        .attach = w.attach,
        .group = w.group,
        .session = {.incarnation = w.incarnation, .counter = w.counter, .node = w.node},
        .body = body,
    };
    *r = at;
    return RC_OK;
}

struct span queue_item_span(struct reader *r, size_t len, struct span lent)
{
    return len > 0 && len == lent.len && reader_left(r) == 0 ? lent : reader_span(r, len);
}

enum rc queue_delivery_next(struct reader *r, struct queue_delivery_wire *out, struct queue_message *m, struct span lent)
{
    if (reader_left(r) == 0) {
        return RC_MORE;
    }
    const uint8_t *p = reader_take(r, sizeof(*out));
    if (!p) {
        return RC_MALFORMED;
    }
    memcpy(out, p, sizeof(*out));
    const bool has_position = (out->key_len & QUEUE_DELIVERY_HAS_POSITION) != 0;
    const uint64_t position = has_position ? reader_u64(r) : 0;
    const uint32_t origin_node = has_position ? reader_u32(r) : 0;
    const uint64_t follows = out->key_len & QUEUE_DELIVERY_HAS_FOLLOWS ? reader_u64(r) : 0;
    *m = (struct queue_message){
        .follows = follows,
        .position = position,
        .origin_node = origin_node,
        .has_foreign_counts = (out->key_len & QUEUE_DELIVERY_HAS_FOREIGN_COUNTS) != 0,
        .number = out->number,
        .acquired_count = out->acquired,
        .delivery_count = out->failed,
        .was_delivered = (out->key_len & QUEUE_DELIVERY_WAS_DELIVERED) != 0,
        .exchange = reader_span(r, out->exchange_len),
        .routing_key = reader_span(r, out->key_len & QUEUE_DELIVERY_KEY_MASK),
        .header = reader_span(r, out->header_len),
        .body = queue_item_span(r, out->body_len, lent),
    };
    return r->is_bad || !queue_message_has_short_names(m) ? RC_MALFORMED : RC_OK;
}

bool queue_item_copy(const struct queue_item *item, void *to, size_t len)
{
    if (item->body.len < len) {
        return false;
    }
    memcpy(to, item->body.ptr, len);
    return true;
}
