// SPDX-License-Identifier: Apache-2.0
// Reading multipart/form-data (form.h).
//
// libmicrohttpd's parser is not used, because it needs a second copy of the body, gives no reason for a
// failure, and misses fields whose name is not quoted, as .NET sends them.
#include "node/http/form.h"
#include <stdio.h>
#include <strings.h>

enum { BOUNDARY_MAX_BYTES = 70, PART_HEAD_MAX_BYTES = 16 << 10, PARTS_MAX = 100 };

static struct span after(struct span text, size_t count)
{
    return span_of(text.ptr + count, text.len - count);
}

// Moves `rest` behind the first `separator`, and sets `front` to what stood before it. Without a separator it
// returns false, and `front` is everything.
static bool cut(struct span *rest, struct span separator, struct span *front)
{
    const uint8_t *at = rest->len > 0 ? memmem(rest->ptr, rest->len, separator.ptr, separator.len) : NULL;
    *front = span_of(rest->ptr, at ? (size_t)(at - rest->ptr) : rest->len);
    *rest = at ? after(*rest, front->len + separator.len) : span_str("");
    return at != NULL;
}

static struct span trimmed(struct span text)
{
    while (text.len > 0 && (text.ptr[0] == ' ' || text.ptr[0] == '\t')) {
        text = after(text, 1);
    }
    while (text.len > 0 && (text.ptr[text.len - 1] == ' ' || text.ptr[text.len - 1] == '\t')) {
        text.len--;
    }
    return text;
}

static bool is_word(struct span text, const char *word)
{
    text = trimmed(text);
    return text.len == strlen(word) && strncasecmp((const char *)text.ptr, word, text.len) == 0;
}

// The value of a parameter in a header such as `form-data; name="file"`. Empty if it is missing.
static struct span parameter_of(struct span header, const char *name)
{
    struct span key, value, skipped;
    (void)cut(&header, span_str(";"), &skipped);
    while (cut(&header, span_str("="), &key)) {
        header = trimmed(header);
        if (span_starts_with(header, "\"")) {
            header = after(header, 1);
            (void)cut(&header, span_str("\""), &value);
            (void)cut(&header, span_str(";"), &skipped);
        } else {
            (void)cut(&header, span_str(";"), &value);
        }
        if (is_word(key, name)) {
            return trimmed(value);
        }
    }
    return span_str("");
}

bool form_is_multipart(const char *content_type)
{
    return content_type && is_word(span_of(content_type, strcspn(content_type, ";")), "multipart/form-data");
}

// `part` starts with the line end behind its boundary, and is left at its content.
static bool read_part_name(struct span *part, struct span *name)
{
    struct span head, line, key;
    if (!cut(part, span_str("\r\n\r\n"), &head) || head.len > PART_HEAD_MAX_BYTES) {
        return false;
    }
    *name = span_str("");
    while (head.len > 0) {
        (void)cut(&head, span_str("\r\n"), &line);
        if (cut(&line, span_str(":"), &key) && is_word(key, "Content-Disposition")) {
            *name = parameter_of(line, "name");
        }
    }
    return true;
}

static bool refuse(struct buf *why, const char *reason)
{
    buf_printf(why, "%s", reason);
    return false;
}

// `body` is behind the first boundary.
static bool find_in_parts(struct span body, struct span delimiter, const char *wanted, struct span *out,
                          struct buf *why)
{
    uint32_t found = 0;
    for (uint32_t count = 0; !span_starts_with(body, "--"); count++) {
        struct span part, name;
        if (count == PARTS_MAX) {
            buf_printf(why, "the form has more than %d fields", PARTS_MAX);
            return false;
        }
        if (!cut(&body, delimiter, &part)) {
            return refuse(why, "the form ends before its closing boundary");
        }
        if (!read_part_name(&part, &name)) {
            return refuse(why, "a field of the form has no empty line behind its headers");
        }
        if (span_equal(name, span_str(wanted))) {
            *out = part;
            found++;
        }
    }
    if (found != 1) {
        buf_printf(why, "the form has %s field named '%s'", found == 0 ? "no" : "more than one", wanted);
    }
    return found == 1;
}

bool form_find(const char *content_type, struct span body, const char *name, struct span *out,
               struct buf *why)
{
    const struct span boundary = parameter_of(span_str(content_type), "boundary");
    if (boundary.len == 0 || boundary.len > BOUNDARY_MAX_BYTES) {
        buf_printf(why, "the Content-Type of a form must name a boundary of 1 to %d bytes",
                   BOUNDARY_MAX_BYTES);
        return false;
    }
    char delimiter[4 + BOUNDARY_MAX_BYTES + 1];
    snprintf(delimiter, sizeof(delimiter), "\r\n--%.*s", (int)boundary.len, (const char *)boundary.ptr);
    const char *first = delimiter + 2;  // At the very start of the body it needs no line end.
    struct span preamble;
    if (span_starts_with(body, first)) {
        body = after(body, strlen(first));
    } else if (!cut(&body, span_str(delimiter), &preamble)) {
        return refuse(why, "the form does not contain the boundary that its Content-Type names");
    }
    return find_in_parts(body, span_str(delimiter), name, out, why);
}
