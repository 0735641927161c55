// SPDX-License-Identifier: Apache-2.0
#include "node/base/utf8.h"

// Returns how many bytes at the start are ASCII, rounded down to a multiple of eight.
static size_t skip_ascii_words(struct span text)
{
    size_t i = 0;
    for (uint64_t word; i + sizeof(word) <= text.len; i += sizeof(word)) {
        memcpy(&word, text.ptr + i, sizeof(word));
        if (word & 0x8080808080808080u) {
            break;
        }
    }
    return i;
}

bool utf8_is_valid(struct span text)
{
    size_t i = skip_ascii_words(text);
    // A last word that overlaps those before it covers the rest.
    if (i > 0 && text.len - i < 8 && skip_ascii_words(span_of(text.ptr + text.len - 8, 8)) == 8) {
        return true;
    }
    while (i < text.len) {
        uint8_t c = text.ptr[i];
        if (c < 0x80) {
            i++;
            continue;
        }
        uint32_t more = c >= 0xF0 ? 3 : c >= 0xE0 ? 2 : 1;
        if (c < 0xC2 || c > 0xF4 || text.len - i <= more) {
            return false;
        }
        uint32_t code = c & (0x3Fu >> more);
        for (uint32_t k = 1; k <= more; k++) {
            uint8_t d = text.ptr[i + k];
            if ((d & 0xC0) != 0x80) {
                return false;
            }
            code = (code << 6) | (d & 0x3Fu);
        }
        bool is_overlong = (more == 2 && code < 0x800) || (more == 3 && code < 0x10000);
        if (is_overlong || code > 0x10FFFF || (code >= 0xD800 && code <= 0xDFFF)) {
            return false;
        }
        i += more + 1;
    }
    return true;
}

struct span utf8_start(struct span text, size_t bytes_max)
{
    if (text.len <= bytes_max) {
        return text;
    }
    for (size_t back = 0; back <= 3 && back <= bytes_max; back++) {
        if ((text.ptr[bytes_max - back] & 0xc0) != 0x80) {
            return span_of(text.ptr, bytes_max - back);
        }
    }
    return span_of(text.ptr, bytes_max);
}
