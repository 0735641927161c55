// SPDX-License-Identifier: Apache-2.0
#include "node/carrier/carrier_legacy.h"
#include "node/base/reader.h"
#include "proto/pb_span.h"

enum { STREAM_RESERVED_BYTES = 3, KEY_BYTES = 16 };

// ---- stream packets: a head of 88 bytes, the payload's size and this part's offset ----

static void encode_stream(const Cluster__CarrierFrame *e, uint64_t total, struct buf *out)
{
    const Cluster__StreamHead *h = e->stream;
    const uint8_t bytes[5 + STREAM_RESERVED_BYTES] = {(uint8_t)h->kind, (uint8_t)h->outcome, (uint8_t)h->flag,
                                                      (uint8_t)h->from_worker, (uint8_t)h->to_worker};
    const uint64_t numbers[] = {h->stream,      h->client, h->sequence, h->epoch, h->index,
                                h->index_epoch, h->commit, h->last,     h->round, h->value};
    buf_bytes(out, bytes, sizeof(bytes));
    buf_bytes(out, numbers, sizeof(numbers));
    buf_u32(out, (uint32_t)total);
    buf_u32(out, (uint32_t)e->offset);
}

static void decode_stream_head(struct reader *r, Cluster__StreamHead *h)
{
    *h = (Cluster__StreamHead)CLUSTER__STREAM_HEAD__INIT;
    uint32_t *const bytes[] = {&h->kind, &h->outcome, &h->flag, &h->from_worker, &h->to_worker};
    uint64_t *const numbers[] = {&h->stream,      &h->client, &h->sequence, &h->epoch, &h->index,
                                 &h->index_epoch, &h->commit, &h->last,     &h->round, &h->value};
    for (size_t i = 0; i < sizeof(bytes) / sizeof(bytes[0]); i++) {
        *bytes[i] = reader_u8(r);
    }
    reader_span(r, STREAM_RESERVED_BYTES);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++) {
        *numbers[i] = reader_u64(r);
    }
}

// ---- courier packets: the target worker, the packet's size, this part's offset, and the part ----

// The head is the beginning of the packet, and counts in its size and offsets.
static void encode_courier_head(const Cluster__CourierHead *h, struct buf *out)
{
    buf_u8(out, (uint8_t)h->kind);
    if (h->kind == CLUSTER__COURIER_KIND__REPLY || h->kind == CLUSTER__COURIER_KIND__PROBE) {
        assert(h->key.len == KEY_BYTES);
        buf_span_bytes(out, pb_span(h->key));
        buf_str8(out, pb_span(h->vhost));
    }
    switch (h->kind) {
    case CLUSTER__COURIER_KIND__REPLY:
        buf_str8(out, pb_span(h->routing_key));
        buf_u32(out, h->properties_bytes);
        break;
    case CLUSTER__COURIER_KIND__PROBE:
        buf_u8(out, (uint8_t)h->asking_worker);
        buf_u64(out, h->token);
        break;
    case CLUSTER__COURIER_KIND__PROBE_ANSWER:
        buf_u64(out, h->token);
        buf_u8(out, h->exists != 0);
        break;
    default:
        assert(h->kind == CLUSTER__COURIER_KIND__QUOTAS);
        buf_u64(out, h->incarnation);
        buf_u64(out, h->report);
    }
}

static enum rc decode_courier_head(struct reader *r, Cluster__CourierHead *h)
{
    *h = (Cluster__CourierHead)CLUSTER__COURIER_HEAD__INIT;
    h->kind = (Cluster__CourierKind)reader_u8(r);
    if (h->kind == CLUSTER__COURIER_KIND__REPLY || h->kind == CLUSTER__COURIER_KIND__PROBE) {
        h->key = pb_of_span(reader_span(r, KEY_BYTES));
        h->vhost = pb_of_span(reader_str8(r));
    }
    switch (h->kind) {
    case CLUSTER__COURIER_KIND__REPLY:
        h->routing_key = pb_of_span(reader_str8(r));
        h->properties_bytes = reader_u32(r);
        break;
    case CLUSTER__COURIER_KIND__PROBE:
        h->asking_worker = reader_u8(r);
        h->token = reader_u64(r);
        break;
    case CLUSTER__COURIER_KIND__PROBE_ANSWER:
        h->token = reader_u64(r);
        h->exists = reader_u8(r) != 0;
        break;
    case CLUSTER__COURIER_KIND__QUOTAS:
        h->incarnation = reader_u64(r);
        h->report = reader_u64(r);
        break;
    default:
        return RC_MALFORMED;
    }
    return r->is_bad ? RC_MALFORMED : RC_OK;
}

static void encode_courier(const Cluster__CarrierFrame *e, uint64_t total, struct buf *out)
{
    buf_u8(out, (uint8_t)e->worker);
    const size_t size_at = out->len;
    buf_u64(out, 0);
    const size_t head_at = out->len;
    encode_courier_head(e->courier, out);
    const size_t head_bytes = out->len - head_at;
    buf_patch_u32(out, size_at, (uint32_t)(head_bytes + total));
    if (e->offset > 0) {
        buf_patch_u32(out, size_at + sizeof(uint32_t), (uint32_t)(head_bytes + e->offset));
        out->len = head_at;
    }
}

// ---- frames ----

bool carrier_legacy_can_encode(const struct carrier_envelope *e)
{
    const Cluster__CourierHead *h = e->frame.courier;
    if (h == NULL) {
        return true;
    }
    if (h->kind == CLUSTER__COURIER_KIND__REPLY || h->kind == CLUSTER__COURIER_KIND__PROBE) {
        return h->key.len == KEY_BYTES;
    }
    return h->kind == CLUSTER__COURIER_KIND__PROBE_ANSWER || h->kind == CLUSTER__COURIER_KIND__QUOTAS;
}

void carrier_legacy_encode(struct carrier_envelope *e, const struct iovec *raw, int *raw_count,
                           struct buf *out)
{
    uint64_t len = 0;
    for (int i = 0; i < *raw_count; i++) {
        len += raw[i].iov_len;
    }
    const uint64_t total = e->frame.total != 0 ? e->frame.total : len;
    if (e->type == FRAME_STREAM_LEGACY) {
        encode_stream(&e->frame, total, out);
        return;
    }
    assert(e->type == FRAME_COURIER_LEGACY);
    encode_courier(&e->frame, total, out);
    for (int i = 0; i < *raw_count; i++) {
        buf_bytes(out, raw[i].iov_base, raw[i].iov_len);
    }
    *raw_count = 0;
    e->needs_crc = false;
}

enum rc carrier_legacy_decode(const struct frame *f, struct carrier_envelope *e, struct span *part)
{
    struct reader r = reader_of(f->envelope);
    e->type = f->type;
    e->frame = (Cluster__CarrierFrame)CLUSTER__CARRIER_FRAME__INIT;
    if (f->type == FRAME_STREAM_LEGACY) {
        e->frame.stream = &e->stream;
        decode_stream_head(&r, &e->stream);
    } else {
        e->frame.worker = reader_u8(&r);
    }
    e->frame.total = reader_u32(&r);
    e->frame.offset = reader_u32(&r);
    *part = f->type == FRAME_STREAM_LEGACY ? f->raw : reader_span(&r, reader_left(&r));
    return r.is_bad || part->len > e->frame.total ? RC_MALFORMED : RC_OK;
}

enum rc carrier_legacy_decode_payload(struct carrier_envelope *e, struct span *payload)
{
    if (e->type == FRAME_COURIER_LEGACY) {
        struct reader r = reader_of(*payload);
        TRY(decode_courier_head(&r, &e->courier));
        e->frame.courier = &e->courier;
        *payload = reader_span(&r, reader_left(&r));
    }
    return RC_OK;
}
