// SPDX-License-Identifier: Apache-2.0
// A parser by recursive descent. Beyond Erlang's syntax it takes a byte order mark, no-break spaces and lines
// that end in CR, all of which come from editors and from text that was copied.
#include "node/config/erlang_term.h"
#include "node/base/byte_order_mark.h"
#include "node/base/mem.h"
#include <ctype.h>
#include <stdlib.h>

enum { END = -1 };

struct parser {
    struct span source;
    size_t at;
    struct erlang_error *error;
    uint32_t terms_count;
    size_t counted_at;  // The line of this byte is `counted_line`.
    uint32_t counted_line;
};

static uint32_t line_of(struct parser *p, size_t at)
{
    if (at < p->counted_at || p->counted_line == 0) {
        p->counted_at = 0;
        p->counted_line = 1;
    }
    for (; p->counted_at < at; p->counted_at++) {
        const uint8_t *c = p->source.ptr + p->counted_at;
        const bool follows_cr = p->counted_at > 0 && c[-1] == '\r';
        p->counted_line += *c == '\r' || (*c == '\n' && !follows_cr);
    }
    return p->counted_line;
}

static bool fail(struct parser *p, size_t at, const char *message)
{
    *p->error = (struct erlang_error){.at = at, .line = line_of(p, at), .message = message};
    return false;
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
        is_comment = peek(p) == '%' || (is_comment && peek(p) != '\n' && peek(p) != '\r');
        if (is_comment || isspace(peek(p))) {
            p->at++;
        } else if (!take(p, "\xC2\xA0") && !take(p, BYTE_ORDER_MARK)) {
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

// ---- text ----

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

static void skip_indentation(struct parser *p)
{
    while (take(p, " ") || take(p, "\t")) {
    }
}

// Skips the rest of the line and its end. Returns the line's text.
static struct span take_line(struct parser *p)
{
    const size_t start = p->at;
    while (peek(p) > 0 && peek(p) != '\n' && peek(p) != '\r') {
        p->at++;
    }
    const struct span line = span_of(p->source.ptr + start, p->at - start);
    take(p, "\r");
    take(p, "\n");
    return line;
}

// The text is the lines between the two marks, without the indentation of the closing one. It has no escapes.
static bool read_triple_quoted(struct parser *p, struct buf *out)
{
    const size_t start = p->at - 3;
    skip_indentation(p);
    if (take_line(p).len > 0) {
        return fail(p, start, "the text must start on the line after the three quotes");
    }
    struct parser lines = *p;
    size_t end = p->at;
    for (skip_indentation(p); !take(p, "\"\"\""); skip_indentation(p)) {
        if (peek(p) <= 0) {
            return fail(p, start, "the closing quotes are missing");
        }
        take_line(p);
        end = p->at;
    }
    const size_t indentation = p->at - 3 - end;
    while (lines.at < end) {
        const struct span line = take_line(&lines);
        if (line.len > indentation) {
            buf_bytes(out, line.ptr + indentation, line.len - indentation);
        }
        if (lines.at < end) {
            buf_u8(out, '\n');
        }
    }
    return true;
}

// Strings that follow each other are one.
static bool read_strings(struct parser *p, struct buf *out)
{
    while (skip_blanks(p) == '"') {
        if (!(take(p, "\"\"\"") ? read_triple_quoted(p, out) : read_quoted(p, out))) {
            return false;
        }
    }
    return true;
}

// Erlang's letters are those of Latin-1. Returns the next character if it is one beyond ASCII, or else 0.
static int peek_latin1_letter(const struct parser *p)
{
    if (peek(p) != 0xC3 || p->at + 1 == p->source.len || (p->source.ptr[p->at + 1] & 0xC0) != 0x80) {
        return 0;
    }
    const int c = p->source.ptr[p->at + 1] | 0xC0;
    return c == u'×' || c == u'÷' ? 0 : c;
}

static bool read_atom(struct parser *p, struct buf *out)
{
    if (skip_blanks(p) == '\'') {
        return read_quoted(p, out);
    }
    if (!islower(peek(p)) && peek_latin1_letter(p) < u'ß') {
        return fail(p, p->at,
                    "expected '{', '[', a number, a string in double quotes or a word in lower case");
    }
    while (isalnum(peek(p)) || peek(p) == '_' || peek(p) == '@' || peek_latin1_letter(p)) {
        if (peek_latin1_letter(p)) {
            buf_u8(out, p->source.ptr[p->at++]);
        }
        buf_u8(out, p->source.ptr[p->at++]);
    }
    return true;
}

// ---- numbers ----

// Underscores may separate the digits. Returns false if there is no digit, or if the number is too large.
static bool take_digits(struct parser *p, uint32_t base, int64_t *out)
{
    const size_t start = p->at;
    bool fits = true;
    for (*out = 0; isalnum(peek(p)) || (peek(p) == '_' && p->at > start); p->at++) {
        if (peek(p) == '_') {
            continue;
        }
        const uint32_t digit = (uint32_t)(isdigit(peek(p)) ? peek(p) - '0' : tolower(peek(p)) - 'a' + 10);
        if (digit >= base) {
            break;
        }
        fits = fits && !__builtin_mul_overflow(*out, base, out) && !__builtin_add_overflow(*out, digit, out);
    }
    return fits && p->at > start;
}

static bool read_integer(struct parser *p, int64_t *out)
{
    const size_t start = p->at;
    bool is_valid = take_digits(p, 10, out);
    if (is_valid && take(p, "#")) {
        is_valid = *out >= 2 && *out <= 36 && take_digits(p, (uint32_t)*out, out);
    }
    return is_valid || fail(p, start, "expected a whole number of at most 64 bits");
}

static void copy_digits(struct parser *p, struct buf *out)
{
    for (; isdigit(peek(p)) || peek(p) == '_'; p->at++) {
        if (peek(p) != '_') {
            buf_u8(out, (uint8_t)peek(p));
        }
    }
}

// Reads what follows the decimal point.
static bool read_fraction(struct parser *p, struct buf *out)
{
    buf_u8(out, '.');
    copy_digits(p, out);
    if (!take(p, "e") && !take(p, "E")) {
        return true;
    }
    buf_printf(out, "e%s", !take(p, "+") && take(p, "-") ? "-" : "");
    if (!isdigit(peek(p))) {
        return fail(p, p->at, "expected an exponent");
    }
    copy_digits(p, out);
    return true;
}

static bool read_number(struct parser *p, struct erlang_term *t, struct buf *out)
{
    const bool is_negative = !take(p, "+") && take(p, "-");
    int64_t whole;
    if (!read_integer(p, &whole)) {
        return false;
    }
    buf_printf(out, "%s%lld", is_negative ? "-" : "", (long long)whole);
    const bool has_fraction =
        peek(p) == '.' && p->at + 1 < p->source.len && isdigit(p->source.ptr[p->at + 1]);
    t->type = has_fraction ? ERLANG_FLOAT : ERLANG_INTEGER;
    return !has_fraction || (take(p, ".") && read_fraction(p, out));
}

// Reads what follows the dollar sign, as in $a or $\n. The value is the character's number.
static bool read_character(struct parser *p, struct buf *out)
{
    const size_t start = p->at - 1;
    if (take(p, "\\")) {
        if (!read_escape(p, out)) {
            return false;
        }
    } else if (peek(p) > 0) {
        buf_u8(out, p->source.ptr[p->at++]);
    }
    if (out->len != 1 || out->ptr[0] > 0x7F) {
        return fail(p, start, "expected an ASCII character after '$'");
    }
    const unsigned number = out->ptr[0];
    out->len = 0;
    buf_printf(out, "%u", number);
    return true;
}

// ---- terms ----

// Reads what follows "<<": strings and bytes, with commas between them.
static bool read_binary(struct parser *p, struct buf *out)
{
    do {
        int64_t byte;
        if (!isdigit(skip_blanks(p))) {
            if (!read_strings(p, out)) {
                return false;
            }
            take(p, "/utf8");
        } else if (read_integer(p, &byte) && byte <= UINT8_MAX) {
            buf_u8(out, (uint8_t)byte);
        } else {
            return fail(p, p->at, "expected a byte from 0 to 255");
        }
    } while (take_token(p, ","));
    return take(p, ">>") || fail(p, p->at, "expected a string or '>>'");
}

// Reads what follows the word "fun".
static bool read_function(struct parser *p, struct buf *out)
{
    const size_t start = p->at;
    int64_t arity = 0;
    out->len = 0;
    bool is_valid = read_atom(p, out) && take_token(p, ":");
    buf_u8(out, ':');
    is_valid = is_valid && read_atom(p, out) && take_token(p, "/") && take_digits(p, 10, &arity);
    buf_printf(out, "/%lld", (long long)arity);
    return is_valid || fail(p, start, "expected Module:Name/Arity after 'fun'");
}

static bool read_scalar(struct parser *p, struct erlang_term *t, struct buf *out)
{
    const int first = peek(p);
    t->type = ERLANG_STRING;
    if (take(p, "<<")) {
        return read_binary(p, out);
    }
    if (first == '"' || (take(p, "~") && peek(p) == '"')) {  // ~"text" is a binary.
        return read_strings(p, out);
    }
    p->at = t->at;
    t->type = ERLANG_INTEGER;
    if (take(p, "$")) {
        return read_character(p, out);
    }
    if (isdigit(first) || first == '-' || first == '+') {
        return read_number(p, t, out);
    }
    t->type = ERLANG_ATOM;
    if (!read_atom(p, out)) {
        return false;
    }
    if (first != '\'' && span_equal(buf_span(out), span_str("fun"))) {
        t->type = ERLANG_FUNCTION;
        return read_function(p, out);
    }
    return true;
}

static bool read_term(struct parser *p, struct erlang_term *t, uint32_t depth);

static bool read_item(struct parser *p, struct erlang_term *t, uint32_t depth)
{
    if ((t->count & (t->count - 1)) == 0) {
        t->items = mem_realloc(t->items, (2 * (size_t)t->count + 1) * sizeof(*t->items));
    }
    struct erlang_term *item = &t->items[t->count++];
    const bool is_read = read_term(p, item, depth + 1);
    item->end = p->at;
    return is_read;
}

static bool read_map_value(struct parser *p, struct erlang_term *t, uint32_t depth)
{
    return take_token(p, "=>") ? read_item(p, t, depth) : fail(p, p->at, "expected '=>'");
}

static bool read_items(struct parser *p, struct erlang_term *t, uint32_t depth)
{
    const bool is_list = t->type == ERLANG_LIST;
    const char *closer = is_list ? "]" : "}";
    if (depth == ERLANG_DEPTH_MAX) {
        return fail(p, t->at, "the brackets are nested too deeply");
    }
    if (take_token(p, closer)) {
        return true;
    }
    do {
        if (!read_item(p, t, depth) || (t->type == ERLANG_MAP && !read_map_value(p, t, depth))) {
            return false;
        }
    } while (take_token(p, ","));
    if (peek(p) == END) {
        return fail(p, t->at, is_list ? "the closing ']' is missing" : "the closing '}' is missing");
    }
    return take(p, closer) || fail(p, p->at, is_list ? "expected ',' or ']'" : "expected ',' or '}'");
}

// `t` must be freed also after a failure.
static bool read_term(struct parser *p, struct erlang_term *t, uint32_t depth)
{
    const int first = skip_blanks(p);
    *t = (struct erlang_term){.at = p->at, .line = line_of(p, p->at)};
    if (++p->terms_count > ERLANG_TERMS_MAX) {
        return fail(p, p->at, "there are more than 100,000 terms");
    }
    if (take(p, "#{")) {
        t->type = ERLANG_MAP;
        return read_items(p, t, depth);
    }
    if (first == '{' || first == '[') {
        t->type = first == '{' ? ERLANG_TUPLE : ERLANG_LIST;
        p->at++;
        return read_items(p, t, depth);
    }
    struct buf text = {0};
    const bool is_read = read_scalar(p, t, &text);
    t->text_len = text.len;
    buf_u8(&text, 0);
    t->text = mem_realloc(text.ptr, text.len);
    return is_read;
}

bool erlang_parse(struct span source, struct erlang_term *out, struct erlang_error *error)
{
    struct parser p = {.source = source, .error = error};
    *out = (struct erlang_term){0};
    if (source.len > ERLANG_SOURCE_BYTES_MAX) {
        return fail(&p, 0, "the text is larger than 1 MiB");
    }
    if (source.len > 0 && memchr(source.ptr, 0, source.len)) {
        return fail(&p, 0, "the text has NUL bytes; save it as UTF-8");
    }
    if (read_term(&p, out, 0)) {
        out->end = p.at;
        take_token(&p, ".");
        if (skip_blanks(&p) == END || fail(&p, p.at, "expected the end")) {
            return true;
        }
    }
    erlang_term_deinit(out);
    return false;
}

bool erlang_is_blank(struct span source)
{
    const bool has_nul = source.len > 0 && memchr(source.ptr, 0, source.len);
    return !has_nul && skip_blanks(&(struct parser){.source = source}) == END;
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
