// SPDX-License-Identifier: Apache-2.0
#include "node/auth/ldap/term.h"
#include "node/base/escape.h"
#include "node/base/mem.h"
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum { EXCERPT_BYTES = 24, END = -1 };

struct parser {
    struct span source;
    size_t at;
    struct buf *error;
};

bool erlang_fail(struct span source, size_t at, struct buf *error, const char *format, ...)
{
    size_t line = 1, column = 1, len = 0;
    for (size_t i = 0; i < at; i++) {
        line += source.ptr[i] == '\n';
        column = source.ptr[i] == '\n' ? 1 : column + ((source.ptr[i] & 0xC0) != 0x80);
    }
    while (at + len < source.len && len < EXCERPT_BYTES && source.ptr[at + len] != '\n') {
        len++;
    }
    buf_printf(error, "line %zu, column %zu, at %s", line, column, len > 0 ? "`" : "the end");
    if (len > 0) {
        escape_text(error, span_of(source.ptr + at, len));
        buf_u8(error, '`');
    }
    char message[256];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof(message), format, args);
    va_end(args);
    buf_printf(error, ": %s", message);
    return false;
}

static bool fail(const struct parser *p, size_t at, const char *message)
{
    return erlang_fail(p->source, at, p->error, "%s", message);
}

static int peek(const struct parser *p)
{
    return p->at < p->source.len ? p->source.ptr[p->at] : END;
}

static bool take(struct parser *p, const char *word)
{
    const bool is_next =
        peek(p) != END && span_starts_with(span_of(p->source.ptr + p->at, p->source.len - p->at), word);
    p->at += is_next ? strlen(word) : 0;
    return is_next;
}

// Returns the first byte behind white space and comments.
static int skip_blanks(struct parser *p)
{
    for (bool is_comment = false; peek(p) != END;) {
        is_comment = peek(p) == '%' || (is_comment && peek(p) != '\n');
        if (is_comment || isspace(peek(p))) {
            p->at++;
        } else if (!take(p, "\xC2\xA0")) {  // A no-break space comes with text that is copied from web pages.
            break;
        }
    }
    return peek(p);
}

static bool take_token(struct parser *p, const char *word)
{
    skip_blanks(p);
    return take(p, word);
}

// Reads up to `digits_max` digits. Returns 0 if there are none.
static uint32_t take_number(struct parser *p, uint32_t base, int digits_max)
{
    uint32_t n = 0;
    for (; digits_max > 0 && isxdigit(peek(p)); digits_max--, p->at++) {
        const uint32_t digit = (uint32_t)(isdigit(peek(p)) ? peek(p) - '0' : tolower(peek(p)) - 'a' + 10);
        if (digit >= base) {
            break;
        }
        n = n * base + digit;
    }
    return n;
}

static void put_code_point(struct buf *out, uint32_t c)
{
    static const uint8_t lead[] = {0, 0xC0, 0xE0, 0xF0};
    int more = (c >= 0x80) + (c >= 0x800) + (c >= 0x10000);
    buf_u8(out, (uint8_t)(lead[more] | c >> 6 * more));
    while (more-- > 0) {
        buf_u8(out, (uint8_t)(0x80 | (c >> 6 * more & 0x3F)));
    }
}

// Reads what follows a backslash. As in Erlang, a character without a meaning stands for itself.
static bool read_escape(struct parser *p, struct buf *out)
{
    static const char letters[] = "bdefnrstv", meanings[] = "\b\x7F\x1B\f\n\r \t\v";
    const size_t start = p->at - 1;
    uint32_t c = 0;
    if (take(p, "x{")) {
        c = take_number(p, 16, 6);
        c = take(p, "}") ? c : 0;
    } else if (take(p, "x")) {
        c = take_number(p, 16, 2);
    } else if (peek(p) >= '0' && peek(p) <= '7') {
        c = take_number(p, 8, 3);
    } else if (take(p, "^")) {
        c = peek(p) == END ? 0 : p->source.ptr[p->at++] & 31;
    } else if (peek(p) > 0) {
        const char *letter = strchr(letters, peek(p));
        buf_u8(out, (uint8_t)(letter ? meanings[letter - letters] : peek(p)));
        p->at++;
        return true;
    }
    if (c == 0 || c > 0x10FFFF) {
        return fail(p, start, "this escape is not valid; write a backslash as two");
    }
    put_code_point(out, c);
    return true;
}

static bool read_quoted(struct parser *p, struct buf *out)
{
    const size_t start = p->at;
    const int quote = p->source.ptr[p->at++];
    while (peek(p) != quote) {
        if (peek(p) <= 0) {
            return fail(p, start, "the closing quote is missing");
        }
        if (!take(p, "\\")) {
            buf_u8(out, p->source.ptr[p->at++]);
        } else if (!read_escape(p, out)) {
            return false;
        }
    }
    p->at++;
    return true;
}

// Strings that follow each other are one.
static bool read_strings(struct parser *p, struct buf *out)
{
    while (skip_blanks(p) == '"') {
        if (!read_quoted(p, out)) {
            return false;
        }
    }
    return true;
}

static bool read_text(struct parser *p, struct erlang_term *t, struct buf *out)
{
    t->type = peek(p) == '"' || peek(p) == '<' ? ERLANG_STRING : ERLANG_ATOM;
    if (take(p, "<<")) {
        if (!read_strings(p, out)) {
            return false;
        }
        take(p, "/utf8");
        return take_token(p, ">>") || fail(p, p->at, "expected a string or '>>'");
    }
    if (peek(p) == '"') {
        return read_strings(p, out);
    }
    if (peek(p) == '\'') {
        return read_quoted(p, out);
    }
    if (!islower(peek(p))) {
        return fail(p, p->at, "expected '{', '[', a string in double quotes or a word in lower case");
    }
    while (isalnum(peek(p)) || peek(p) == '_' || peek(p) == '@') {
        buf_u8(out, p->source.ptr[p->at++]);
    }
    return true;
}

static bool read_term(struct parser *p, struct erlang_term *t, uint32_t depth);

static bool read_items(struct parser *p, struct erlang_term *t, uint32_t depth)
{
    const char *closer = t->type == ERLANG_TUPLE ? "}" : "]";
    if (depth == ERLANG_DEPTH_MAX) {
        return fail(p, t->at, "the brackets are nested too deeply");
    }
    if (take_token(p, closer)) {
        return true;
    }
    do {
        if ((t->count & (t->count - 1)) == 0) {
            t->items = mem_realloc(t->items, (2 * (size_t)t->count + 1) * sizeof(*t->items));
        }
        if (!read_term(p, &t->items[t->count++], depth + 1)) {
            return false;
        }
    } while (take_token(p, ","));
    if (peek(p) == END) {
        return erlang_fail(p->source, t->at, p->error, "the closing '%s' is missing", closer);
    }
    return take(p, closer) || erlang_fail(p->source, p->at, p->error, "expected ',' or '%s'", closer);
}

// `t` must be freed also after a failure.
static bool read_term(struct parser *p, struct erlang_term *t, uint32_t depth)
{
    const int first = skip_blanks(p);
    *t = (struct erlang_term){.at = p->at};
    if (first == '{' || first == '[') {
        t->type = first == '{' ? ERLANG_TUPLE : ERLANG_LIST;
        p->at++;
        return read_items(p, t, depth);
    }
    struct buf text = {0};
    const bool is_read = read_text(p, t, &text);
    buf_u8(&text, 0);
    t->text = (char *)text.ptr;
    return is_read;
}

bool erlang_parse(struct span source, struct erlang_term *out, struct buf *error)
{
    struct parser p = {.source = source, .error = error};
    if (read_term(&p, out, 0)) {
        take_token(&p, ".");
        if (skip_blanks(&p) == END || fail(&p, p.at, "expected the end")) {
            return true;
        }
    }
    erlang_term_deinit(out);
    return false;
}

void erlang_term_deinit(struct erlang_term *t)
{
    for (uint32_t i = 0; i < t->count; i++) {
        erlang_term_deinit(&t->items[i]);
    }
    free(t->items);
    free(t->text);
    *t = (struct erlang_term){0};
}
