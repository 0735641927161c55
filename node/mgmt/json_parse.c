// SPDX-License-Identifier: Apache-2.0
// jansson parses the text, but in place of each long string it is given a stand-in: a NUL and the position of
// the string. Those are filled in afterwards. A string that begins with a NUL always gets a stand-in, so none
// can be taken for one. If anything is wrong, jansson parses the original, and so it alone decides what is an
// error and how that is worded.
#include "node/mgmt/json_parse.h"
#include "node/base/minmax.h"
#include "node/mgmt/json_literal.h"
#include <stdio.h>
#include <stdlib.h>

enum { LONG_BYTES = 64 };
#define NUL_ESCAPE "\\u0000"

struct parser {
    struct span text;
    size_t given;         // jansson has had the text before this position.
    size_t open, close;   // The quotation marks of the next long string. Without one, `open` is the end.
    size_t unfilled;      // Stand-ins.
    struct buf contents;  // Of the string that is being filled in.
};

static bool is_key(struct span text, size_t close)
{
    size_t at = close + 1;
    while (at < text.len && text.ptr[at] <= ' ') {
        at++;
    }
    return at < text.len && text.ptr[at] == ':';
}

static void find_long_string(struct parser *p)
{
    const struct span text = p->text;
    const uint8_t *quote;
    for (size_t at = p->given; at < text.len && (quote = memchr(text.ptr + at, '"', text.len - at)) != NULL;
         at = p->close + 1) {
        p->open = (size_t)(quote - text.ptr);
        p->close = json_literal_end(text, p->open + 1);
        const struct span content = span_of(quote + 1, p->close - p->open - 1);
        if ((content.len >= LONG_BYTES || span_starts_with(content, NUL_ESCAPE)) && p->close < text.len &&
            !is_key(text, p->close)) {
            return;
        }
    }
    p->open = text.len;
}

static size_t give_text(void *to, size_t capacity, void *ctx)
{
    struct parser *p = ctx;
    if (p->given < p->open || p->given == p->text.len) {
        const size_t len = min_size(capacity, p->open - p->given);
        memcpy(to, p->text.ptr + p->given, len);
        p->given += len;
        return len;
    }
    const size_t len = (size_t)snprintf(to, capacity, "\"" NUL_ESCAPE "%zu\"", p->open + 1);
    assert(len < capacity);
    p->unfilled++;
    p->given = p->close + 1;
    find_long_string(p);
    return len;
}

static void fill_in(struct parser *p, json_t *value)
{
    for (size_t i = 0; i < json_array_size(value); i++) {
        fill_in(p, json_array_get(value, i));
    }
    for (void *at = json_object_iter(value); at; at = json_object_iter_next(value, at)) {
        fill_in(p, json_object_iter_value(at));
    }
    if (json_string_length(value) == 0 || json_string_value(value)[0] != '\0') {
        return;
    }
    const size_t start = strtoull(json_string_value(value) + 1, NULL, 10);
    assert(start < p->text.len);
    p->contents.len = 0;
    if (json_literal_read(span_of(p->text.ptr + start, json_literal_end(p->text, start) - start),
                          &p->contents) &&
        json_string_setn_nocheck(value, (const char *)p->contents.ptr, p->contents.len) == 0) {
        p->unfilled--;
    }
}

json_t *json_parse(struct span text, size_t flags, json_error_t *error)
{
    flags |= JSON_ALLOW_NUL;
    struct parser p = {.text = text};
    find_long_string(&p);
    json_t *value = p.open < text.len ? json_load_callback(give_text, &p, flags, NULL) : NULL;
    fill_in(&p, value);
    buf_deinit(&p.contents);
    if (value && p.unfilled == 0) {  // A repeated key can have replaced a stand-in.
        return value;
    }
    json_decref(value);
    return json_loadb((const char *)text.ptr, text.len, flags, error);
}
