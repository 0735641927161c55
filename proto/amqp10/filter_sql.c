// SPDX-License-Identifier: Apache-2.0
// Compiles an SQL filter by recursive descent. The limit on tokens bounds the depth.
//
//   condition  = conjunction {OR conjunction}      conjunction = negation {AND negation}
//   negation   = NOT negation | predicate
//   predicate  = sum [comparator sum | IS [NOT] NULL | [NOT] LIKE string [ESCAPE string] | [NOT] IN (sum,
//   ...)] sum        = product {(+ | -) product}         product = signed {(* | / | %) signed} signed     =
//   [+ | -] primary                   primary = constant | identifier | UTC() | (condition)
#include "node/base/utf8.h"
#include "proto/amqp10/filter_program.h"
#include <ctype.h>
#include <math.h>
#include <stdlib.h>
#include <strings.h>

enum { EXACT_DIGITS_MAX = 38 };  // A longer integer is read as a double.

struct parser {
    struct reader r;  // It becomes bad at the first error, and every token is then END.
    enum { END, SYMBOL, WORD, NAME, STRING, BINARY, NUMBER } token;  // NAME is an identifier in brackets.
    struct buf text;                                                 // Of the token, without quotes.
    uint32_t tokens;
    struct filter_program *to;
};

// ---- tokens ----

static int peek(const struct parser *p)
{
    struct reader r = p->r;
    return reader_left(&r) > 0 ? reader_u8(&r) : 0;
}

// Moves the next character to the token's text, if it is one of these.
static bool take(struct parser *p, const char *characters)
{
    const bool is_one = peek(p) != 0 && strchr(characters, peek(p));
    if (is_one) {
        buf_u8(&p->text, reader_u8(&p->r));
    }
    return is_one;
}

static void take_digits(struct parser *p)
{
    p->r.is_bad |= !isdigit(peek(p));
    while (take(p, "0123456789")) {
    }
}

// A closing mark stands for itself if it is doubled.
static void read_quoted(struct parser *p, uint8_t closing)
{
    reader_u8(&p->r);
    for (uint8_t c = reader_u8(&p->r); !p->r.is_bad; c = reader_u8(&p->r)) {
        if (c == closing && peek(p) != closing) {
            return;
        }
        buf_u8(&p->text, c == closing ? reader_u8(&p->r) : c);
    }
}

static void read_binary(struct parser *p)
{
    static const char DIGITS[] = "0123456789ABCDEF";
    p->token = BINARY;
    for (p->text.len = 0; take(p, DIGITS); p->text.len--) {
        if (!take(p, DIGITS)) {
            p->r.is_bad = true;
            return;
        }
        uint8_t *pair = p->text.ptr + p->text.len - 2;
        pair[0] = (uint8_t)((strchr(DIGITS, pair[0]) - DIGITS) << 4 | (strchr(DIGITS, pair[1]) - DIGITS));
    }
    p->r.is_bad |= p->text.len == 0;
}

static void read_number(struct parser *p)
{
    p->token = NUMBER;
    take_digits(p);
    if (span_equal(buf_span(&p->text), span_str("0")) && take(p, "x")) {
        read_binary(p);
    } else if (take(p, ".")) {
        take_digits(p);
        if (take(p, "E")) {
            take(p, "+-");
            take_digits(p);
        }
    }
}

static void advance(struct parser *p)
{
    while (isspace(peek(p))) {
        reader_u8(&p->r);
    }
    const int c = peek(p);
    p->text.len = 0;
    p->token = SYMBOL;
    if (reader_left(&p->r) == 0) {
        p->token = END;
    } else if (c == '\'' || c == '"' || c == '[') {
        p->token = c == '[' ? NAME : STRING;
        read_quoted(p, c == '[' ? ']' : (uint8_t)c);
    } else if (isdigit(c)) {
        read_number(p);
    } else if (isalpha(c)) {
        for (p->token = WORD; isalnum(peek(p)) || peek(p) == '_' || peek(p) == '.';) {
            buf_u8(&p->text, reader_u8(&p->r));
        }
    } else if (take(p, "<>!")) {
        take(p, c == '<' ? "=>" : "=");
    } else {
        p->r.is_bad |= !take(p, "=+-*/%(),");
    }
    p->r.is_bad |= p->token != END && ++p->tokens > AMQP10_SQL_TOKENS_MAX;
    p->token = p->r.is_bad ? END : p->token;
}

// Passes over the token if it is this keyword or symbol.
static bool accept(struct parser *p, const char *word)
{
    const bool is_it =
        (p->token == WORD || p->token == SYMBOL) && span_equal(buf_span(&p->text), span_str(word));
    if (is_it) {
        advance(p);
    }
    return is_it;
}

static void require(struct parser *p, bool is_met)
{
    p->r.is_bad |= !is_met;
    p->token = p->r.is_bad ? END : p->token;
}

// ---- operands ----

static void emit(struct parser *p, enum filter_code code)
{
    filter_emit(p->to, (struct filter_op){.code = code}, span_of(NULL, 0));
}

static void emit_constant(struct parser *p, struct filter_value value, struct span bytes)
{
    filter_emit(p->to, (struct filter_op){.code = FILTER_CONSTANT, .constant = value}, bytes);
}

static void emit_number(struct parser *p)
{
    struct filter_value v = {.type = FILTER_INTEGER};
    if (p->text.len > EXACT_DIGITS_MAX || memchr(p->text.ptr, '.', p->text.len)) {
        buf_u8(&p->text, 0);
        v = (struct filter_value){.type = FILTER_REAL, .real = strtod((const char *)p->text.ptr, NULL)};
        require(p, isfinite(v.real));
    }
    for (size_t i = 0; v.type == FILTER_INTEGER && i < p->text.len; i++) {
        v.integer = v.integer * 10 + (p->text.ptr[i] - '0');
    }
    emit_constant(p, v, span_of(NULL, 0));
}

static bool is_reserved(struct span word)
{
    static const char *const WORDS[] = {"AND",    "OR",    "NOT",       "IN",   "IS",     "NULL",  "LIKE",
                                        "ESCAPE", "TRUE",  "FALSE",     "UTC",  "EXISTS", "LOWER", "UPPER",
                                        "LEFT",   "RIGHT", "SUBSTRING", "DATE", "INF",    "NAN"};
    for (size_t i = 0; i < sizeof(WORDS) / sizeof(WORDS[0]); i++) {
        if (word.len == strlen(WORDS[i]) && strncasecmp((const char *)word.ptr, WORDS[i], word.len) == 0) {
            return true;
        }
    }
    return false;
}

// Removes the name of a section, or its first letter, and the dot behind it.
static bool strip_section(struct span *word, const char *section)
{
    const size_t len = span_starts_with(*word, section) ? strlen(section) : 1;
    if (word->len <= len + 1 || word->ptr[0] != (uint8_t)section[0] || word->ptr[len] != '.') {
        return false;
    }
    *word = span_of(word->ptr + len + 1, word->len - len - 1);
    return true;
}

static void emit_identifier(struct parser *p)
{
    struct span word = buf_span(&p->text);
    if (strip_section(&word, "header")) {
        require(p, span_equal(word, span_str("priority")));
        emit(p, FILTER_PRIORITY);
    } else if (strip_section(&word, "properties")) {
        const int field = filter_property_index(word, '_');
        require(p, field >= 0);
        filter_emit(p->to, (struct filter_op){.code = FILTER_PROPERTY, .count = (uint32_t)field},
                    span_of(NULL, 0));
    } else {
        const bool is_qualified = strip_section(&word, "application_properties");
        require(p, is_qualified || (!memchr(word.ptr, '.', word.len) && !is_reserved(word)));
        filter_emit(p->to, (struct filter_op){.code = FILTER_APPLICATION}, word);
    }
}

static void parse_condition(struct parser *p);

static void parse_primary(struct parser *p)
{
    const bool is_true = accept(p, "TRUE");
    if (is_true || accept(p, "FALSE")) {
        emit_constant(p, (struct filter_value){.type = FILTER_BOOL, .is_true = is_true}, span_of(NULL, 0));
        return;
    }
    if (accept(p, "UTC")) {
        require(p, accept(p, "(") && accept(p, ")"));
        emit(p, FILTER_NOW);
        return;
    }
    if (accept(p, "(")) {
        parse_condition(p);
        require(p, accept(p, ")"));
        return;
    }
    if (p->token == WORD) {
        emit_identifier(p);
    } else if (p->token == NAME) {
        filter_emit(p->to, (struct filter_op){.code = FILTER_APPLICATION}, buf_span(&p->text));
    } else if (p->token == NUMBER) {
        emit_number(p);
    } else {
        require(p, p->token == STRING || p->token == BINARY);
        emit_constant(p, (struct filter_value){.type = FILTER_BYTES}, buf_span(&p->text));
    }
    advance(p);
}

// ---- operators ----

struct operator_name {
    const char *text;  // NULL ends a list.
    enum filter_code code;
};

static const struct operator_name *accept_any(struct parser *p, const struct operator_name *names)
{
    while (names->text && !accept(p, names->text)) {
        names++;
    }
    return names->text ? names : NULL;
}

static void parse_series(struct parser *p, const struct operator_name *names, void (*parse)(struct parser *p))
{
    parse(p);
    for (const struct operator_name *found; (found = accept_any(p, names));) {
        parse(p);
        emit(p, found->code);
    }
}

static void parse_signed(struct parser *p)
{
    static const struct operator_name SIGNS[] = {{"+", FILTER_POSITIVE}, {"-", FILTER_NEGATE}, {0}};
    const struct operator_name *sign = accept_any(p, SIGNS);
    parse_primary(p);
    if (sign) {
        emit(p, sign->code);
    }
}

static void parse_product(struct parser *p)
{
    static const struct operator_name NAMES[] = {
        {"*", FILTER_MULTIPLY}, {"/", FILTER_DIVIDE}, {"%", FILTER_REMAINDER}, {0}};
    parse_series(p, NAMES, parse_signed);
}

static void parse_sum(struct parser *p)
{
    static const struct operator_name NAMES[] = {{"+", FILTER_ADD}, {"-", FILTER_SUBTRACT}, {0}};
    parse_series(p, NAMES, parse_product);
}

static size_t count_characters(struct span text)
{
    size_t count = 0;
    for (size_t i = 0; i < text.len; i++) {
        count += (text.ptr[i] & 0xc0) != 0x80;
    }
    return count;
}

// Returns false if the pattern ends with its escape character.
bool filter_put_pattern(struct buf *to, struct span pattern, struct span escape)
{
    struct reader r = reader_of(pattern);
    while (reader_left(&r) > 0) {
        struct reader behind = r;
        const bool is_escaped = escape.len > 0 && span_equal(reader_span(&behind, escape.len), escape);
        r = is_escaped ? behind : r;
        const uint8_t c = reader_u8(&r);
        buf_u8(to, is_escaped ? c : c == '%' ? FILTER_ANY_TEXT : c == '_' ? FILTER_ANY_CHARACTER : c);
    }
    return !r.is_bad;
}

static void parse_like(struct parser *p)
{
    struct buf written = {0}, pattern = {0};
    require(p, p->token == STRING);
    buf_span_bytes(&written, buf_span(&p->text));
    advance(p);
    const bool has_escape = accept(p, "ESCAPE");
    const struct span escape = has_escape ? buf_span(&p->text) : span_of(NULL, 0);
    require(p, !has_escape || (p->token == STRING && count_characters(escape) == 1));
    require(p, filter_put_pattern(&pattern, buf_span(&written), escape));
    filter_emit(p->to, (struct filter_op){.code = FILTER_LIKE}, buf_span(&pattern));
    if (has_escape) {
        advance(p);
    }
    buf_deinit(&written);
    buf_deinit(&pattern);
}

static void parse_in(struct parser *p)
{
    uint32_t count = 0;
    require(p, accept(p, "("));
    do {
        parse_sum(p);
        count++;
    } while (accept(p, ","));
    require(p, accept(p, ")"));
    filter_emit(p->to, (struct filter_op){.code = FILTER_IN, .count = count}, span_of(NULL, 0));
}

static void parse_predicate(struct parser *p)
{
    static const struct operator_name COMPARATORS[] = {{"=", FILTER_EQUAL},
                                                       {"<>", FILTER_UNEQUAL},
                                                       {"!=", FILTER_UNEQUAL},
                                                       {"<", FILTER_LESS},
                                                       {"<=", FILTER_LESS_OR_EQUAL},
                                                       {">", FILTER_GREATER},
                                                       {">=", FILTER_GREATER_OR_EQUAL},
                                                       {0}};
    parse_sum(p);
    const struct operator_name *comparator = accept_any(p, COMPARATORS);
    if (comparator) {
        parse_sum(p);
        emit(p, comparator->code);
        return;
    }
    const bool has_is = accept(p, "IS"), is_negated = accept(p, "NOT");
    if (has_is) {
        require(p, accept(p, "NULL"));
        emit(p, FILTER_IS_NULL);
    } else if (accept(p, "LIKE")) {
        parse_like(p);
    } else if (accept(p, "IN")) {
        parse_in(p);
    } else {
        require(p, !is_negated);
    }
    if (is_negated) {
        emit(p, FILTER_NOT);
    }
}

static void parse_negation(struct parser *p)
{
    uint32_t count = 0;
    while (accept(p, "NOT")) {
        count++;
    }
    parse_predicate(p);
    while (count-- > 0) {
        emit(p, FILTER_NOT);
    }
}

static void parse_conjunction(struct parser *p)
{
    static const struct operator_name NAMES[] = {{"AND", FILTER_AND}, {0}};
    parse_series(p, NAMES, parse_negation);
}

static void parse_condition(struct parser *p)
{
    static const struct operator_name NAMES[] = {{"OR", FILTER_OR}, {0}};
    parse_series(p, NAMES, parse_conjunction);
}

bool filter_sql_compile(struct span expression, struct filter_program *to)
{
    if (!utf8_is_valid(expression) || count_characters(expression) > AMQP10_SQL_CHARACTERS_MAX) {
        return false;
    }
    struct parser p = {.r = reader_of(expression), .to = to};
    advance(&p);
    parse_condition(&p);
    buf_deinit(&p.text);
    return !p.r.is_bad && p.token == END;
}
