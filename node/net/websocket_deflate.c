// SPDX-License-Identifier: Apache-2.0
// permessage-deflate (websocket_deflate.h).
#include "node/net/websocket_deflate.h"
#include "node/base/mem.h"
#include "node/base/steps.h"
#include <stdlib.h>
#define ZLIB_CONST
#include <zlib.h>

enum {
    RAW_WINDOW_BITS = -15,  // The sign asks for deflate without a header.
    MEMORY_LEVEL = 6,       // Its hash table, which is cleared for each message, has 16 KiB.
    OUTPUT_STEP_BYTES = 4096,
    MESSAGE_BYTES_MIN = 128,
    // A worker compresses so much in a period, which takes it about a third of that time. A message costs as
    // much as MESSAGE_COST_BYTES more.
    PERIOD_BYTES = 256 << 10,
    PERIOD_NS = 10000000,
    MESSAGE_COST_BYTES = 1024,
};

// A sender leaves these bytes of its last, empty block out (RFC 7692, section 7.2.1).
static const uint8_t TAIL[] = {0, 0, 0xff, 0xff};

struct websocket_inflater {
    z_stream stream;
};

struct websocket_deflater {
    z_stream stream;
    struct buf out;
    uint64_t period_ends_at;
    size_t bytes_left;
};

static void require_ok(int rc)
{
    assert(rc == Z_OK);  // Only a lack of memory fails, which ends the process everywhere else too.
}

struct websocket_inflater *websocket_inflater_create(void)
{
    struct websocket_inflater *z = mem_zalloc(sizeof(*z));
    require_ok(inflateInit2(&z->stream, RAW_WINDOW_BITS));
    return z;
}

void websocket_inflater_destroy(struct websocket_inflater *z)
{
    if (z) {
        inflateEnd(&z->stream);
        free(z);
    }
}

bool websocket_inflate(struct websocket_inflater *z, struct span piece, struct buf *to)
{
    z_stream *s = &z->stream;
    s->next_in = piece.ptr;
    s->avail_in = (uInt)piece.len;
    do {
        s->next_out = buf_extend(to, OUTPUT_STEP_BYTES);
        s->avail_out = OUTPUT_STEP_BYTES;
        const int rc = inflate(s, Z_SYNC_FLUSH);
        to->len -= s->avail_out;
        steps_add((OUTPUT_STEP_BYTES - s->avail_out) / 4);
        if (rc == Z_STREAM_END) {  // More blocks may follow a final one (section 7.2.3.4).
            require_ok(inflateReset(s));
        } else if (rc != Z_OK && rc != Z_BUF_ERROR) {
            return false;
        }
    } while (s->avail_in > 0 || s->avail_out == 0);
    return true;
}

bool websocket_inflate_end(struct websocket_inflater *z, struct buf *to)
{
    const bool is_valid = websocket_inflate(z, span_of(TAIL, sizeof(TAIL)), to);
    require_ok(inflateReset(&z->stream));
    return is_valid;
}

struct websocket_deflater *websocket_deflater_create(void)
{
    struct websocket_deflater *z = mem_zalloc(sizeof(*z));
    require_ok(deflateInit2(&z->stream, Z_BEST_SPEED, Z_DEFLATED, RAW_WINDOW_BITS, MEMORY_LEVEL,
                            Z_DEFAULT_STRATEGY));
    return z;
}

void websocket_deflater_destroy(struct websocket_deflater *z)
{
    if (z) {
        deflateEnd(&z->stream);
        buf_deinit(&z->out);
        free(z);
    }
}

struct span websocket_deflate(struct websocket_deflater *z, struct span message, uint64_t now_ns)
{
    if (now_ns >= z->period_ends_at) {
        z->period_ends_at = now_ns + PERIOD_NS;
        z->bytes_left = PERIOD_BYTES;
    }
    if (message.len < MESSAGE_BYTES_MIN || message.len + MESSAGE_COST_BYTES > z->bytes_left) {
        return span_of(NULL, 0);
    }
    z->bytes_left -= message.len + MESSAGE_COST_BYTES;
    z_stream *s = &z->stream;
    require_ok(deflateReset(s));
    z->out.len = 0;
    s->next_in = message.ptr;
    s->next_out = buf_extend(&z->out, message.len);
    s->avail_in = s->avail_out = (uInt)message.len;
    const bool is_smaller = deflate(s, Z_SYNC_FLUSH) == Z_OK && s->avail_out > 0;
    return span_of(z->out.ptr, is_smaller ? message.len - s->avail_out - sizeof(TAIL) : 0);
}
