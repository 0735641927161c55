// SPDX-License-Identifier: Apache-2.0
// The stars cut a pattern into pieces of plain text. The first piece must start the name and the last must
// end it. Each of the others is taken at its first occurrence, which leaves the most room for the rest.
#include "node/broker/access/wildcard.h"
#include "node/base/percent.h"

enum { PIECE_BYTES_MAX = 4096 };  // No name or topic is longer, so a longer piece cannot match.

struct piece {
    size_t len;
    uint8_t bytes[PIECE_BYTES_MAX];
};

void wildcard_quote(struct buf *pattern, struct span text)
{
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t c = text.ptr[i];
        if (c <= ' ' || c > '~' || c == '*' || c == '%' || c == '{') {
            percent_put(pattern, c);
        } else {
            buf_u8(pattern, c);
        }
    }
}

// Decodes the pattern up to its next star or its end. Returns false if that is more than `max` bytes.
static bool read_piece(struct span *pattern, struct span vhost, size_t max, struct piece *out)
{
    max = max < sizeof(out->bytes) ? max : sizeof(out->bytes);
    out->len = 0;
    while (pattern->len > 0 && pattern->ptr[0] != '*') {
        uint8_t byte = pattern->ptr[0];
        const bool is_vhost = byte == '{' && span_starts_with(*pattern, WILDCARD_VHOST);
        const size_t used = is_vhost ? strlen(WILDCARD_VHOST) : percent_read(*pattern, &byte) ? 3 : 1;
        const struct span text = is_vhost ? vhost : span_of(&byte, 1);
        if (text.len > max - out->len) {
            return false;
        }
        for (size_t i = 0; i < text.len; i++) {
            out->bytes[out->len++] = text.ptr[i];
        }
        *pattern = span_of(pattern->ptr + used, pattern->len - used);
    }
    return true;
}

bool wildcard_matches(const char *pattern, struct span vhost, struct span name)
{
    struct span rest = span_str(pattern);
    const uint8_t *at = name.len > 0 ? name.ptr : (const uint8_t *)"";
    const uint8_t *end = at + name.len;
    struct piece piece;
    if (!read_piece(&rest, vhost, name.len, &piece) || memcmp(at, piece.bytes, piece.len) != 0) {
        return false;
    }
    at += piece.len;
    while (rest.len > 0) {
        rest = span_of(rest.ptr + 1, rest.len - 1);
        if (!read_piece(&rest, vhost, (size_t)(end - at), &piece)) {
            return false;
        }
        if (rest.len == 0) {
            return memcmp(end - piece.len, piece.bytes, piece.len) == 0;
        }
        at = memmem(at, (size_t)(end - at), piece.bytes, piece.len);
        if (!at) {
            return false;
        }
        at += piece.len;
    }
    return at == end;
}
