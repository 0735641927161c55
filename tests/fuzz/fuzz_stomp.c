// SPDX-License-Identifier: Apache-2.0
// links: proto/stomp node/base
// Any bytes as STOMP frames. How they are cut makes no difference, and headers survive being written and
// read.
#include "proto/stomp/frame.h"
#include "tests/fuzz/fuzz_main.h"

enum { FRAME_BYTES_MAX = 1500 };

static void check_round_trip(const struct stomp_frame *f)
{
    struct buf out = {0}, scratch = {0};
    uint32_t count = f->body.len > 0;
    stomp_put_command(&out, "MESSAGE");
    for (uint32_t i = 0; i < f->headers_count && count < STOMP_HEADERS_MAX; i++) {
        if (!span_equal(f->headers[i].name, span_str("content-length"))) {
            stomp_put_header(&out, STOMP_1_2, f->headers[i].name, f->headers[i].value);
            count += f->headers[i].name.len > 0;  // STOMP allows no empty name, so none is written.
        }
    }
    stomp_put_body(&out, f->body);
    struct stomp_scan scan = {0};
    struct stomp_frame again;
    size_t size;
    assert(stomp_frame_scan(&scan, buf_span(&out), out.len, &size) == RC_OK && size == out.len - 1);
    assert(!stomp_frame_read(span_of(out.ptr, size), STOMP_1_2, &scratch, &again));
    assert(again.headers_count == count && span_equal(again.body, f->body));
    for (uint32_t i = 0, k = 0; k < count - (f->body.len > 0); i++) {
        if (span_equal(f->headers[i].name, again.headers[k].name)) {
            assert(span_equal(f->headers[i].value, again.headers[k++].value));
        } else {
            assert(f->headers[i].name.len == 0 || span_equal(f->headers[i].name, span_str("content-length")));
        }
    }
    buf_deinit(&out);
    buf_deinit(&scratch);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf scratch = {0};
    for (size_t at = 0, whole = 0; (at += stomp_heartbeat_bytes(span_of(data + at, size - at))) < size;
         at += whole) {
        struct stomp_scan at_once = {0}, in_pieces = {0};
        const enum rc rc = stomp_frame_scan(&at_once, span_of(data + at, size - at), FRAME_BYTES_MAX, &whole);
        enum rc piece_rc = RC_MORE;
        size_t piece_size = 0;
        for (size_t n = 1; piece_rc == RC_MORE && at + n <= size; n++) {
            piece_rc = stomp_frame_scan(&in_pieces, span_of(data + at, n), FRAME_BYTES_MAX, &piece_size);
        }
        assert(piece_rc == rc);
        if (rc != RC_OK) {
            break;
        }
        assert(piece_size == whole && whole <= FRAME_BYTES_MAX);
        for (enum stomp_version v = STOMP_1_0; v <= STOMP_1_2; v++) {
            struct stomp_frame f;
            if (!stomp_frame_read(span_of(data + at, whole), v, &scratch, &f)) {
                check_round_trip(&f);
            }
        }
    }
    buf_deinit(&scratch);
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char frames[] =
        "CONNECT\r\nlogin:a\\b\r\n\r\n\0\n"
        "SEND\ndestination:/queue/a\nk\\c\\n:v\\r\\\\\nk:1\nk:2\ncontent-length:3\n\na\0b\0"
        "SEND\ndestination:b\n:unnamed\n\ntext";
    for (uint64_t n = 1 + rng_below(rng, 3); n > 0; n--) {
        buf_bytes(to, frames, sizeof(frames));
    }
}
#endif
