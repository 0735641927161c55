// SPDX-License-Identifier: Apache-2.0
// The codec of the sample protocol. A client sends lines of words, and starts with "SAMPLE/1".
//
//   LOGIN USER VHOST PASSWORD   is answered by OK. The password is the rest of the line.
//   PUT QUEUE ID HEX            is answered by CONFIRMED or REJECTED. HEX is the body in hexadecimal.
//   SUBSCRIBE QUEUE             is answered by OK, and then by "MESSAGE NUMBER ID HEX" for each delivery.
//   ACK NUMBER
//
// The server ends a connection with "ERROR TEXT".
#pragma once
#include "node/base/buf.h"
#include <ctype.h>
#include <stdlib.h>

#define SAMPLE_GREETING "SAMPLE/1"
enum { SAMPLE_TAG = 240, SAMPLE_LINE_MAX = 4096 };

// Removes the text up to `separator`, and that too, from the front of `rest`.
static inline struct span sample_take(struct span *rest, char separator)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->ptr, separator, rest->len) : NULL;
    const struct span front = span_of(rest->ptr, end ? (size_t)(end - rest->ptr) : rest->len);
    *rest = end ? span_of(end + 1, rest->len - front.len - 1) : span_of("", 0);
    return front;
}

static inline void sample_hex_put(struct buf *to, struct span bytes)
{
    for (size_t i = 0; i < bytes.len; i++) {
        buf_printf(to, "%02x", bytes.ptr[i]);
    }
}

// Returns false at the first pair that is not two hexadecimal digits. `to` may be NULL.
static inline bool sample_hex_read(struct span hex, struct buf *to)
{
    size_t at = 0;
    for (; at + 1 < hex.len && isxdigit(hex.ptr[at]) && isxdigit(hex.ptr[at + 1]); at += 2) {
        if (to) {
            buf_u8(to, (uint8_t)strtoul((char[]){(char)hex.ptr[at], (char)hex.ptr[at + 1], 0}, NULL, 16));
        }
    }
    return at == hex.len;
}
