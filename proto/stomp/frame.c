// SPDX-License-Identifier: Apache-2.0
// STOMP frames (frame.h).
#include "proto/stomp/frame.h"
#include "node/base/decimal.h"

static const char LENGTH_PREFIX[] = "content-length:";

static struct span without_return(struct span line)
{
    return span_of(line.ptr, line.len - (line.len > 0 && line.ptr[line.len - 1] == '\r'));
}

struct span stomp_without_indent(struct span value)
{
    while (value.len > 0 && value.ptr[0] == ' ') {
        value = span_of(value.ptr + 1, value.len - 1);
    }
    return value;
}

static struct span without_spaces(struct span text)
{
    while (text.len > 0 && text.ptr[text.len - 1] == ' ') {
        text.len--;
    }
    return stomp_without_indent(text);
}

bool stomp_number(struct span text, uint64_t max, uint64_t *out)
{
    return decimal_parse(without_spaces(text), max, out);
}

// ---- finding the end ----

static bool has_body(struct span command)
{
    return span_equal(command, span_str("SEND")) || span_equal(command, span_str("MESSAGE")) ||
           span_equal(command, span_str("ERROR"));
}

size_t stomp_heartbeat_bytes(struct span input)
{
    size_t n = 0;
    while (n < input.len && (input.ptr[n] == '\n' || input.ptr[n] == '\r' || input.ptr[n] == 0)) {
        n++;
    }
    return n;
}

static enum rc malformed(struct stomp_scan *scan, const char *why)
{
    scan->why = why;
    return RC_MALFORMED;
}

static enum rc scan_head(struct stomp_scan *scan, struct span input)
{
    while (scan->body_at == 0) {
        const uint8_t *from = input.ptr + scan->pos, *end = memchr(from, '\n', input.len - scan->pos);
        const size_t seen = end ? (size_t)(end - from) + 1 : input.len - scan->pos;
        if (memchr(from, 0, seen)) {
            return malformed(scan, "the frame ends before the empty line behind its headers");
        }
        scan->pos += seen;
        if (!end) {
            return RC_MORE;
        }
        const struct span line =
            without_return(span_of(input.ptr + scan->line_at, scan->pos - scan->line_at - 1));
        if (scan->line_at == 0) {
            scan->is_bodiless = !has_body(line);
        }
        scan->line_at = scan->pos;
        if (line.len == 0) {
            scan->body_at = scan->pos;
        } else if (!scan->is_bodiless && !scan->has_length && span_starts_with(line, LENGTH_PREFIX)) {
            const size_t skipped = strlen(LENGTH_PREFIX);
            scan->has_length = true;
            if (!stomp_number(span_of(line.ptr + skipped, line.len - skipped), INT64_MAX,
                              &scan->body_bytes)) {
                return malformed(scan, "content-length is not a number");
            }
        }
    }
    return RC_OK;
}

static enum rc scan_body(struct stomp_scan *scan, struct span input, size_t *size)
{
    if (!scan->has_length) {
        const uint8_t *end = memchr(input.ptr + scan->pos, 0, input.len - scan->pos);
        scan->pos = end ? (size_t)(end - input.ptr) : input.len;
        *size = scan->pos + 1;
        return end ? RC_OK : RC_MORE;
    }
    *size = scan->body_at + scan->body_bytes + 1;
    if (*size > input.len) {
        return RC_MORE;
    }
    return input.ptr[*size - 1] == 0 ? RC_OK : malformed(scan, "no NUL follows the content-length bytes");
}

enum rc stomp_frame_scan(struct stomp_scan *scan, struct span input, size_t bytes_max, size_t *size)
{
    input.len = input.len < bytes_max ? input.len : bytes_max;
    *size = input.len + 1;  // The least that an unfinished frame has.
    enum rc rc = input.len > 0 ? scan_head(scan, input) : RC_MORE;
    rc = rc == RC_OK ? scan_body(scan, input, size) : rc;
    return rc == RC_MORE && *size > bytes_max ? RC_TOO_LARGE : rc;
}

// ---- reading ----

// `scratch` has room, so that earlier results do not move.
static bool unescape(struct span *text, struct buf *scratch)
{
    if (!memchr(text->ptr, '\\', text->len)) {
        return true;
    }
    static const char letters[] = "nrc\\", meanings[] = "\n\r:\\";
    const size_t start = scratch->len;
    for (size_t i = 0; i < text->len; i++) {
        uint8_t byte = text->ptr[i];
        if (byte == '\\') {
            const char *letter = ++i < text->len ? memchr(letters, text->ptr[i], strlen(letters)) : NULL;
            if (!letter) {
                return false;
            }
            byte = (uint8_t)meanings[letter - letters];
        }
        buf_u8(scratch, byte);
    }
    *text = span_of(scratch->ptr + start, scratch->len - start);
    return true;
}

static struct span take_line(struct span *rest)
{
    const uint8_t *end = memchr(rest->ptr, '\n', rest->len);
    assert(end);
    const struct span line = span_of(rest->ptr, (size_t)(end - rest->ptr));
    *rest = span_of(end + 1, rest->len - line.len - 1);
    return without_return(line);
}

static struct span find(const struct stomp_frame *f, struct span name)
{
    for (uint32_t i = 0; i < f->headers_count; i++) {
        if (span_equal(f->headers[i].name, name)) {
            return f->headers[i].value;
        }
    }
    return (struct span){0};
}

struct span stomp_header(const struct stomp_frame *f, const char *name)
{
    return find(f, span_str(name));
}

const char *stomp_frame_read(struct span bytes, enum stomp_version version, struct buf *scratch,
                             struct stomp_frame *out)
{
    out->command = take_line(&bytes);
    out->headers_count = 0;
    // The frames that log in have no escapes. They are read again after a wait, when the version is known.
    const bool is_login =
        span_equal(out->command, span_str("CONNECT")) || span_equal(out->command, span_str("STOMP"));
    const bool is_escaped = version > STOMP_1_0 && !is_login;
    scratch->len = 0;
    uint32_t lines = 0;
    for (struct span line; out->command.len > 0 && (line = take_line(&bytes)).len > 0;) {
        const uint8_t *colon = memchr(line.ptr, ':', line.len);
        if (!colon) {
            return "a header has no colon";
        }
        const size_t name_len = (size_t)(colon - line.ptr);
        struct stomp_header h = {span_of(line.ptr, name_len), span_of(colon + 1, line.len - name_len - 1)};
        if (is_escaped && memchr(line.ptr, '\\', line.len)) {
            buf_reserve(scratch, scratch->len == 0 ? line.len + bytes.len : 0);
            if (!unescape(&h.name, scratch) || !unescape(&h.value, scratch)) {
                return "a header has an undefined escape sequence";
            }
        }
        if (version == STOMP_1_0 && !is_login) {
            h.value = stomp_without_indent(h.value);
        }
        const bool is_new = !find(out, h.name).ptr;
        if (++lines > STOMP_HEADER_LINES_MAX || (is_new && out->headers_count == STOMP_HEADERS_MAX)) {
            return "the frame has too many headers";
        }
        if (is_new) {
            out->headers[out->headers_count++] = h;
        }
    }
    out->body = span_of(bytes.ptr, bytes.len - 1);
    return NULL;
}

// ---- writing ----

void stomp_put_command(struct buf *to, const char *command)
{
    buf_span_bytes(to, span_str(command));
    buf_u8(to, '\n');
}

// STOMP 1.0 has no escapes, but what would break the frame is escaped for it too. Returns 0 for no escape.
static uint8_t escape_letter(uint8_t byte, enum stomp_version version, bool is_name)
{
    switch (byte) {
    case '\n':
        return 'n';
    case '\r':
        return version == STOMP_1_1 ? 0 : 'r';
    case ':':
        return version > STOMP_1_0 || is_name ? 'c' : 0;
    case '\\':
        return version > STOMP_1_0 ? '\\' : 0;
    default:
        return 0;
    }
}

static bool put_escaped(struct buf *to, enum stomp_version version, struct span text, bool is_name)
{
    buf_reserve(to, 2 * text.len + 1);
    uint8_t *at = to->ptr + to->len;
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t letter = escape_letter(text.ptr[i], version, is_name);
        if (text.ptr[i] == 0) {
            return false;
        }
        if (letter) {
            *at++ = '\\';
        }
        *at++ = letter ? letter : text.ptr[i];
    }
    *at++ = is_name ? ':' : '\n';
    to->len = (size_t)(at - to->ptr);
    return true;
}

void stomp_put_header(struct buf *to, enum stomp_version version, struct span name, struct span value)
{
    const size_t start = to->len;
    if (name.len == 0 || !put_escaped(to, version, name, true) || !put_escaped(to, version, value, false)) {
        to->len = start;
    }
}

void stomp_begin_body(struct buf *to, size_t len)
{
    if (len > 0) {
        buf_printf(to, "%s%zu\n", LENGTH_PREFIX, len);
    }
    buf_u8(to, '\n');
}

void stomp_end_body(struct buf *to)
{
    buf_bytes(to, "\0\n", 2);
}

void stomp_put_body(struct buf *to, struct span body)
{
    stomp_begin_body(to, body.len);
    buf_span_bytes(to, body);
    stomp_end_body(to);
}
