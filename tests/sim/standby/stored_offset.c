// SPDX-License-Identifier: Apache-2.0
#include "tests/sim/standby/stored_offset.h"
#include "proto/stream/command.h"

enum { RESPONSE = 0x8000, CODE_OK = 1, CODE_NO_OFFSET = 19 };

static void on_received(void *ctx, struct span bytes)
{
    struct stored_offset *o = ctx;
    buf_span_bytes(&o->in, bytes);
    for (struct reader frames = reader_of(buf_span(&o->in)); !o->is_known && !frames.is_bad;) {
        struct reader r = reader_of(reader_str32be(&frames));
        if (reader_u16be(&r) == (RESPONSE | STREAM_KEY_QUERY_OFFSET)) {
            reader_take(&r, sizeof(uint16_t) + sizeof(uint32_t));  // The version and the correlation id.
            const uint16_t code = reader_u16be(&r);
            o->next = code == CODE_OK ? reader_u64be(&r) + 1 : 0;
            o->is_known = code == CODE_OK || code == CODE_NO_OFFSET;
            o->has_failed = !o->is_known;
        }
    }
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)how;
    ((struct stored_offset *)ctx)->has_failed = true;
}

static void put_login(struct buf *out)
{
    static const char CREDENTIALS[] = "\0guest\0guest";
    size_t at = stream_frame_begin_request(out, STREAM_KEY_PEER_PROPERTIES, 0);
    buf_u32be(out, 0);
    stream_frame_end(out, at, 0);
    stream_frame_end(out, stream_frame_begin_request(out, STREAM_KEY_SASL_HANDSHAKE, 0), 0);
    at = stream_frame_begin_request(out, STREAM_KEY_SASL_AUTHENTICATE, 0);
    stream_frame_put_string(out, span_str("PLAIN"));
    buf_str32be(out, span_of(CREDENTIALS, sizeof(CREDENTIALS) - 1));
    stream_frame_end(out, at, 0);
    at = stream_frame_begin(out, STREAM_KEY_TUNE, 1);
    buf_u64be(out, 0);  // No limit for frames, and no heartbeats.
    stream_frame_end(out, at, 0);
    at = stream_frame_begin_request(out, STREAM_KEY_OPEN, 0);
    stream_frame_put_string(out, span_str("/"));
    stream_frame_end(out, at, 0);
}

static void put_names(const struct stored_offset *o, struct buf *out)
{
    stream_frame_put_string(out, span_str("worker"));
    stream_frame_put_string(out, span_str(o->stream));
}

void stored_offset_open(struct stored_offset *o, struct world *w, uint32_t node, const char *stream)
{
    static const struct world_socket_handler HANDLER = {.received = on_received, .ended = on_ended};
    *o =
        (struct stored_offset){.socket = world_connect(w, node, WORLD_STREAM, &HANDLER, o), .stream = stream};
    struct buf out = {0};
    put_login(&out);
    const size_t at = stream_frame_begin_request(&out, STREAM_KEY_QUERY_OFFSET, 0);
    put_names(o, &out);
    stream_frame_end(&out, at, 0);
    world_socket_send(o->socket, buf_span(&out));
    buf_deinit(&out);
}

void stored_offset_store(struct stored_offset *o, uint64_t offset)
{
    struct buf out = {0};
    const size_t at = stream_frame_begin(&out, STREAM_KEY_STORE_OFFSET, 1);
    put_names(o, &out);
    buf_u64be(&out, offset);
    stream_frame_end(&out, at, 0);
    if (!o->has_failed) {
        world_socket_send(o->socket, buf_span(&out));
    }
    buf_deinit(&out);
}

void stored_offset_close(struct stored_offset *o)
{
    if (o->socket) {
        world_socket_reset(o->socket);
    }
    buf_deinit(&o->in);
    *o = (struct stored_offset){0};
}
