// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/json_literal.h"
#include "node/base/utf8.h"
#include <ctype.h>

enum { WORD_BYTES = sizeof(uint64_t) };
static const uint64_t ONES = 0x0101010101010101u;
// Each letter after a backslash stands for the character at the same position. Nothing writes the last.
static const char LETTERS[] = "\"\\nrtbf/", MEANINGS[] = "\"\\\n\r\t\b\f/";

// The next eight bytes, filled up with spaces.
static inline uint64_t word_at(struct span text, size_t at)
{
    uint64_t word = ONES * ' ';
    if (text.len - at >= WORD_BYTES) {
        memcpy(&word, text.ptr + at, WORD_BYTES);
        return word;
    }
    for (size_t i = text.len; i > at; i--) {
        word = word << 8 | text.ptr[i - 1];
    }
    return word;
}

// Has the top bit of each byte that is below `limit`, which is at most 128.
static inline uint64_t bytes_below(uint64_t word, uint8_t limit)
{
    return ~(((word & ONES * 0x7f) + ONES * (0x80u - limit)) | word) & ONES * 0x80;
}

// The position of the next control character, quotation mark or backslash, or the end of the text.
static inline size_t skip_plain(struct span text, size_t at)
{
    for (; at < text.len; at += WORD_BYTES) {
        const uint64_t word = word_at(text, at);
        const uint64_t found =
            bytes_below(word, ' ') | bytes_below(word ^ ONES * '"', 1) | bytes_below(word ^ ONES * '\\', 1);
        if (found != 0) {
            return at + (size_t)__builtin_ctzll(found) / 8;
        }
    }
    return text.len;
}

// Appends the bytes up to that position, and returns it.
static inline size_t copy_plain(struct buf *out, struct span text, size_t at)
{
    const size_t end = skip_plain(text, at);
    buf_bytes(out, text.ptr + at, end - at);
    return end;
}

// Returns 0 if `from` does not have the character.
static inline char translate(uint8_t c, const char *from, const char *to)
{
    while (*from != '\0' && (uint8_t)*from != c) {
        from++, to++;
    }
    return *to;
}

size_t json_literal_count_controls(struct span text)
{
    size_t count = 0;
    for (size_t at = 0; at < text.len; at += WORD_BYTES) {
        count += (bytes_below(word_at(text, at), ' ') >> 7) * ONES >> 56;  // The sum of the eight bytes.
    }
    return count;
}

void json_literal_write(struct buf *out, struct span text)
{
    static const char DIGITS[] = "0123456789ABCDEF";
    buf_reserve(out, text.len + 2);
    buf_u8(out, '"');
    for (size_t at = 0; at < text.len && (at = copy_plain(out, text, at)) < text.len; at++) {
        const uint8_t c = text.ptr[at];
        const char letter = translate(c, MEANINGS, LETTERS);
        if (letter != '\0') {
            buf_bytes(out, (char[]){'\\', letter}, 2);
        } else {
            buf_bytes(out, (char[]){'\\', 'u', '0', '0', DIGITS[c >> 4], DIGITS[c & 15]}, 6);
        }
    }
    buf_u8(out, '"');
}

size_t json_literal_end(struct span json, size_t at)
{
    while ((at = skip_plain(json, at)) < json.len && json.ptr[at] != '"') {
        at += json.ptr[at] == '\\' ? 2 : 1;
    }
    return at;
}

// Reads \uXXXX at `*at`. Returns a negative number if there is none.
static int32_t read_code_unit(struct span content, size_t *at)
{
    if (content.len - *at < 6 || content.ptr[*at] != '\\' || content.ptr[*at + 1] != 'u') {
        return -1;
    }
    int32_t unit = 0;
    for (size_t i = 2; i < 6; i++) {
        const uint8_t c = content.ptr[*at + i];
        if (!isxdigit(c)) {
            return -1;
        }
        unit = unit << 4 | (c <= '9' ? c - '0' : (c | 0x20) - 'a' + 10);
    }
    *at += 6;
    return unit;
}

static bool read_code_point(struct span content, size_t *at, struct buf *out)
{
    int32_t code = read_code_unit(content, at);
    if (code >= 0xd800 && code <= 0xdfff) {
        const int32_t low = read_code_unit(content, at);
        const bool is_pair = code < 0xdc00 && low >= 0xdc00 && low <= 0xdfff;
        code = is_pair ? 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00) : -1;
    }
    if (code < 0) {
        return false;
    }
    static const uint8_t LEADS[] = {0, 0xc0, 0xe0, 0xf0};
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    buf_u8(out, (uint8_t)(LEADS[more] | code >> 6 * more));
    while (more-- > 0) {
        buf_u8(out, (uint8_t)(0x80 | (code >> 6 * more & 0x3f)));
    }
    return true;
}

bool json_literal_read(struct span content, struct buf *out)
{
    buf_reserve(out, content.len);
    for (size_t at = 0; at < content.len && (at = copy_plain(out, content, at)) < content.len;) {
        if (content.ptr[at] != '\\' || at + 1 == content.len) {
            return false;
        }
        const char meaning = translate(content.ptr[at + 1], LETTERS, MEANINGS);
        if (meaning != '\0') {
            buf_u8(out, (uint8_t)meaning);
            at += 2;
        } else if (!read_code_point(content, &at, out)) {
            return false;
        }
    }
    return utf8_is_valid(content);
}
