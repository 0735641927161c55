// SPDX-License-Identifier: Apache-2.0
#include "node/base/percent.h"

enum { ESCAPE_BYTES = 3 };

static bool is_letter_or_digit(uint8_t c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

void percent_put(struct buf *out, uint8_t byte)
{
    static const char digits[] = "0123456789ABCDEF";
    buf_u8(out, '%');
    buf_u8(out, (uint8_t)digits[byte / 16]);
    buf_u8(out, (uint8_t)digits[byte % 16]);
}

void percent_encode(struct buf *out, struct span text, const char *kept)
{
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t c = text.ptr[i];
        if (is_letter_or_digit(c) || (c != 0 && strchr(kept, c))) {
            buf_u8(out, c);
        } else {
            percent_put(out, c);
        }
    }
}

static int hex_value(uint8_t c)
{
    if (c >= '0' && c <= '9') {
        return c - '0';
    }
    if (c >= 'a' && c <= 'f') {
        return c - 'a' + 10;
    }
    if (c >= 'A' && c <= 'F') {
        return c - 'A' + 10;
    }
    return -1;
}

bool percent_hex_pair(uint8_t high, uint8_t low, uint8_t *byte)
{
    if (hex_value(high) < 0 || hex_value(low) < 0) {
        return false;
    }
    *byte = (uint8_t)(hex_value(high) * 16 + hex_value(low));
    return true;
}

bool percent_read(struct span text, uint8_t *byte)
{
    return text.len >= ESCAPE_BYTES && text.ptr[0] == '%' && percent_hex_pair(text.ptr[1], text.ptr[2], byte);
}

bool percent_take(struct span *text, uint8_t *byte)
{
    size_t used = 1;
    if (percent_read(*text, byte)) {
        used = ESCAPE_BYTES;
    } else if (text->len > 0 && text->ptr[0] != '%') {
        *byte = text->ptr[0];
    } else {
        return false;
    }
    *text = span_of(text->ptr + used, text->len - used);
    return true;
}
