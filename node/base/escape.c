// SPDX-License-Identifier: Apache-2.0
#include "node/base/escape.h"

// The length of the UTF-8 character at the start of `s`, or 0 if it is not valid (RFC 3629).
static size_t utf8_char_len(struct span s)
{
    if (s.len == 0 || s.ptr[0] < 0x80) {
        return s.len > 0;
    }
    static const uint32_t smallest[] = {0, 0, 0x80, 0x800, 0x10000};
    const uint8_t first = s.ptr[0];
    const size_t n = first >= 0xf8 ? 0 : first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : first >= 0xc0 ? 2 : 0;
    if (n == 0 || n > s.len) {
        return 0;
    }
    uint32_t code = first & (0x7fu >> n);
    for (size_t i = 1; i < n; i++) {
        if ((s.ptr[i] & 0xc0) != 0x80) {
            return 0;
        }
        code = code << 6 | (s.ptr[i] & 0x3f);
    }
    const bool is_surrogate = code >= 0xd800 && code <= 0xdfff;
    return code < smallest[n] || code > 0x10ffff || is_surrogate ? 0 : n;
}

static struct span rest_of(struct span s, size_t at)
{
    return span_of(s.ptr + at, s.len - at);
}

// C0 controls, DEL, and the C1 controls U+0080 to U+009F, which some terminals also obey.
static bool is_control(const uint8_t *p, size_t n)
{
    return n == 1 ? p[0] < 0x20 || p[0] == 0x7f : n == 2 && p[0] == 0xc2 && p[1] < 0xa0;
}

void escape_text(struct buf *out, struct span s)
{
    for (size_t at = 0, n; at < s.len; at += n) {
        const uint8_t *p = s.ptr + at;
        for (n = 0; at + n < s.len && p[n] >= ' ' && p[n] <= '~';) {
            n++;
        }
        n = n > 0 ? n : utf8_char_len(rest_of(s, at));
        if (n > 0 && !is_control(p, n)) {
            buf_bytes(out, p, n);
            continue;
        }
        n = 1;
        if (*p == '\t' || *p == '\n' || *p == '\r') {
            buf_printf(out, "\\%c", *p == '\t' ? 't' : *p == '\n' ? 'n' : 'r');
        } else {
            buf_printf(out, "\\x%02x", *p);
        }
    }
}

void escape_json(struct buf *out, struct span s)
{
    buf_u8(out, '"');
    for (size_t at = 0, n; at < s.len; at += n) {
        const uint8_t *p = s.ptr + at;
        n = utf8_char_len(rest_of(s, at));
        if (n == 0) {
            buf_printf(out, "\\\\x%02x", *p);
            n = 1;
        } else if (is_control(p, n)) {
            buf_printf(out, "\\u%04x", p[n - 1]);
        } else if (*p == '"' || *p == '\\') {
            buf_printf(out, "\\%c", *p);
        } else {
            buf_bytes(out, p, n);
        }
    }
    buf_u8(out, '"');
}

void escape_label(struct buf *out, struct span s)
{
    buf_u8(out, '"');
    size_t plain = 0;  // Most names need no escape, and a scrape has several labels for each queue.
    while (plain < s.len && s.ptr[plain] >= ' ' && s.ptr[plain] <= '~' && s.ptr[plain] != '"' &&
           s.ptr[plain] != '\\') {
        plain++;
    }
    buf_bytes(out, s.ptr, plain);
    for (size_t at = plain, n; at < s.len; at += n) {
        const uint8_t *p = s.ptr + at;
        n = utf8_char_len(rest_of(s, at));
        if (n == 0 || *p == '\0') {
            buf_printf(out, "\\\\x%02x", *p);
            n = 1;
        } else if (*p == '"' || *p == '\\' || *p == '\n') {
            buf_printf(out, "\\%c", *p == '\n' ? 'n' : *p);
        } else {
            buf_bytes(out, p, n);
        }
    }
    buf_u8(out, '"');
}

struct escaped_name escape_name(struct span name)
{
    struct escaped_name result = {{0}};
    const size_t shown_max = (sizeof(result.text) - 1) / 4;
    struct buf text = {0};
    escape_text(&text, span_of(name.ptr, name.len < shown_max ? name.len : shown_max));
    if (text.len > 0) {
        memcpy(result.text, text.ptr, text.len);
    }
    buf_deinit(&text);
    return result;
}

// They occur only in strings.
void escape_json_controls(struct buf *json)
{
    struct buf escaped = {0};
    size_t copied = 0;
    for (size_t i = 0; i < json->len; i++) {
        const bool is_c1 = i > 0 && json->ptr[i - 1] == 0xc2 && json->ptr[i] < 0xa0;
        if (is_c1 || json->ptr[i] == 0x7f) {
            buf_bytes(&escaped, json->ptr + copied, i - is_c1 - copied);
            buf_printf(&escaped, "\\u%04X", json->ptr[i]);
            copied = i + 1;
        }
    }
    if (copied > 0) {
        buf_bytes(&escaped, json->ptr + copied, json->len - copied);
        buf_deinit(json);
        *json = escaped;
    }
}
