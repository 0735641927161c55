// SPDX-License-Identifier: Apache-2.0
#include "proto/stream/frame.h"

enum rc stream_frame_peek(struct span input, uint32_t size_max, uint32_t *size)
{
    struct reader r = reader_of(input);
    *size = reader_u32be(&r);
    if (*size > size_max) {
        return RC_TOO_LARGE;
    }
    return !r.is_bad && reader_left(&r) >= *size ? RC_OK : RC_MORE;
}

struct span stream_frame_read_string(struct reader *r)
{
    const uint16_t len = reader_u16be(r);
    if (len > INT16_MAX) {
        r->is_bad |= len != UINT16_MAX;
        return reader_span(r, 0);
    }
    return reader_span(r, len);
}

size_t stream_frame_begin(struct buf *b, uint16_t key, uint16_t version)
{
    const size_t at = b->len;
    buf_u32be(b, 0);
    buf_u16be(b, key);
    buf_u16be(b, version);
    return at;
}

size_t stream_frame_begin_request(struct buf *b, enum stream_key key, uint32_t correlation)
{
    const size_t at = stream_frame_begin(b, (uint16_t)key, 1);
    buf_u32be(b, correlation);
    return at;
}

size_t stream_frame_begin_response(struct buf *b, enum stream_key key, uint32_t correlation,
                                   enum stream_code code)
{
    const size_t at = stream_frame_begin_request(b, key | STREAM_KEY_RESPONSE, correlation);
    buf_u16be(b, (uint16_t)code);
    return at;
}

void stream_frame_end(struct buf *b, size_t at, size_t bytes_following)
{
    const size_t size = b->len - at - STREAM_FRAME_SIZE_BYTES + bytes_following;
    assert(size <= UINT32_MAX);
    buf_patch_u32be(b, at, (uint32_t)size);
}

void stream_frame_put_string(struct buf *b, struct span text)
{
    assert(text.len <= INT16_MAX);
    buf_u16be(b, (uint16_t)text.len);
    buf_span_bytes(b, text);
}

void stream_frame_put_pair(struct buf *b, const char *key, const char *value)
{
    stream_frame_put_string(b, span_str(key));
    stream_frame_put_string(b, span_str(value));
}
