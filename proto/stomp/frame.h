// SPDX-License-Identifier: Apache-2.0
// STOMP frames: a command line, header lines, an empty line, a body and a NUL. Any thread.
#pragma once
#include "node/base/buf.h"

enum stomp_version { STOMP_1_0, STOMP_1_1, STOMP_1_2 };
enum {
    STOMP_HEADERS_MAX = 100,        // Distinct ones.
    STOMP_HEADER_LINES_MAX = 1000,  // With repeats.
};

// How far the search for the end of one frame has come, so that no byte is searched twice. Starts zeroed.
struct stomp_scan {
    size_t pos;
    size_t line_at;
    size_t body_at;  // 0 until the empty line is found.
    uint64_t body_bytes;
    bool is_bodiless;  // Its command has no body, so content-length means nothing.
    bool has_length;   // There is a content-length, which is in `body_bytes`.
    const char *why;   // Explains an error.
};
// Returns how many bytes at the front of `input` belong to no frame: heartbeats, and further NULs.
size_t stomp_heartbeat_bytes(struct span input);
// Finds the size of the frame at the front of `input`, with its NUL. After RC_MORE, call it again with the
// same `scan` and more input. RC_TOO_LARGE: the frame has more than `bytes_max`. RC_MALFORMED.
MUST_USE enum rc stomp_frame_scan(struct stomp_scan *scan, struct span input, size_t bytes_max, size_t *size);

struct stomp_header {
    struct span name, value;
};
struct stomp_frame {
    struct span command, body;
    uint32_t headers_count;
    struct stomp_header headers[STOMP_HEADERS_MAX];  // Of a repeated name, the first one counts.
};
// Reads a frame that stomp_frame_scan has found. `out` points into `bytes` and `scratch`, which is
// overwritten. Returns NULL, or else what is wrong with the frame.
const char *stomp_frame_read(struct span bytes, enum stomp_version version, struct buf *scratch,
                             struct stomp_frame *out);
// STOMP 1.0 allows spaces before a value. stomp_frame_read drops them, except in the frames that log in,
// whose version is not known yet.
struct span stomp_without_indent(struct span value);
// Reads a decimal number, which may have spaces around it. Returns false if it is above `max`.
MUST_USE bool stomp_number(struct span text, uint64_t max, uint64_t *out);
// `ptr` is NULL if there is no such header.
struct span stomp_header(const struct stomp_frame *f, const char *name);

// To write a frame, call these in this order.
void stomp_put_command(struct buf *to, const char *command);
// Leaves out a header with a NUL in it, where clients would end the frame.
void stomp_put_header(struct buf *to, enum stomp_version version, struct span name, struct span value);
// Adds content-length unless the body is empty, and a line feed behind the NUL.
void stomp_put_body(struct buf *to, struct span body);
// The same in two steps, for a caller that puts the body's bytes between them.
void stomp_begin_body(struct buf *to, size_t len);
void stomp_end_body(struct buf *to);
