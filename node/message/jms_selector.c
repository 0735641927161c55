// SPDX-License-Identifier: Apache-2.0
// Turns the syntax tree of a selector into a filter's program, and gives that the headers (jms_selector.h).
#include "node/message/jms_selector.h"
#include "node/base/mem.h"
#include "node/base/utf8.h"
#include "node/config/erlang_term.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/filter_program.h"
#include <stdlib.h>

enum { SOURCE_BYTES_MAX = 64 << 10, HEADER_STEPS = 4 };

struct jms_selector {
    struct filter_program program;
};

// The nodes whose items after the name are all expressions.
static const struct operation {
    const char *name;
    uint32_t operands;
    enum filter_code code;
    bool is_negated;
} OPERATIONS[] = {
    {"not", 1, FILTER_NOT, false},
    {"is_null", 1, FILTER_IS_NULL, false},
    {"not_null", 1, FILTER_IS_NULL, true},
    {"-", 1, FILTER_NEGATE, false},
    {"+", 1, FILTER_POSITIVE, false},
    {"and", 2, FILTER_AND, false},
    {"or", 2, FILTER_OR, false},
    {"=", 2, FILTER_EQUAL, false},
    {"<>", 2, FILTER_UNEQUAL, false},
    {"<", 2, FILTER_LESS, false},
    {"<=", 2, FILTER_LESS_OR_EQUAL, false},
    {">", 2, FILTER_GREATER, false},
    {">=", 2, FILTER_GREATER_OR_EQUAL, false},
    {"+", 2, FILTER_ADD, false},
    {"-", 2, FILTER_SUBTRACT, false},
    {"*", 2, FILTER_MULTIPLY, false},
    {"/", 2, FILTER_DIVIDE, false},
    {"between", 3, FILTER_BETWEEN, false},
    {"not_between", 3, FILTER_BETWEEN, true},
};

struct compiler {
    struct filter_program *to;
    uint32_t height;    // Of the stack, after the operations so far.
    const char *error;  // The first one.
};

static void require(struct compiler *c, bool holds, const char *error)
{
    if (!holds && !c->error) {
        c->error = error;
    }
}

static struct span text_of(const struct erlang_term *t)
{
    return span_of(t->text, t->text_len);
}

static bool is_atom(const struct erlang_term *t, const char *name)
{
    return t->type == ERLANG_ATOM && span_equal(text_of(t), span_str(name));
}

static bool is_node(const struct erlang_term *t, const char *name, uint32_t operands)
{
    return t->type == ERLANG_TUPLE && t->count == operands + 1 && is_atom(&t->items[0], name);
}

// The operation replaces `taken` values with one.
static void emit(struct compiler *c, struct filter_op op, struct span text, uint32_t taken)
{
    if (!c->error) {
        filter_emit(c->to, op, text);
        c->height = c->height - taken + 1;
        require(c, c->height < FILTER_STACK_MAX, "it has too many operands");
    }
}

static void negate_if(struct compiler *c, bool is_negated)
{
    if (is_negated) {
        emit(c, (struct filter_op){.code = FILTER_NOT}, span_of(NULL, 0), 1);
    }
}

static void compile(struct compiler *c, const struct erlang_term *t);

static void compile_constant(struct compiler *c, const struct erlang_term *t)
{
    struct filter_op op = {.code = FILTER_CONSTANT, .constant.type = FILTER_BYTES};
    if (t->type == ERLANG_INTEGER) {
        op.constant = (struct filter_value){.type = FILTER_INTEGER, .integer = strtoll(t->text, NULL, 10)};
    } else if (t->type == ERLANG_FLOAT) {
        op.constant = (struct filter_value){.type = FILTER_REAL, .real = strtod(t->text, NULL)};
    } else if (is_atom(t, "true") || is_atom(t, "false")) {
        op.constant = (struct filter_value){.type = FILTER_BOOL, .is_true = is_atom(t, "true")};
    } else {
        require(c, t->type == ERLANG_STRING, "it has an unknown operator or value");
    }
    emit(c, op, t->type == ERLANG_STRING ? text_of(t) : span_of(NULL, 0), 0);
}

static void compile_like(struct compiler *c, const struct erlang_term *t)
{
    const struct erlang_term *pattern = &t->items[2], *escape = &t->items[3];
    const bool has_escape = !is_atom(escape, "no_escape");
    require(c, pattern->type == ERLANG_STRING && utf8_is_valid(text_of(pattern)), "a pattern must be a text");
    require(c, !has_escape || (escape->type == ERLANG_STRING && escape->text_len == 1),
            "an escape must be one character");
    compile(c, &t->items[1]);
    if (!c->error) {
        struct buf compiled = {0};
        if (!filter_put_pattern(&compiled, text_of(pattern),
                                has_escape ? text_of(escape) : span_of(NULL, 0))) {
            compiled.ptr[compiled.len - 1] = (uint8_t)escape->text[0];  // At the end it stands for itself.
        }
        emit(c, (struct filter_op){.code = FILTER_LIKE}, buf_span(&compiled), 1);
        buf_deinit(&compiled);
    }
}

// JMS only has lists of strings. They may be long, so they stay off the stack.
static void compile_in(struct compiler *c, const struct erlang_term *t)
{
    const struct erlang_term *list = &t->items[2];
    require(c, list->type == ERLANG_LIST, "`in` needs a list");
    compile(c, &t->items[1]);
    struct buf texts = {0};
    uint32_t strings = 0;
    for (; strings < list->count && list->items[strings].type == ERLANG_STRING; strings++) {
        buf_str32(&texts, text_of(&list->items[strings]));
    }
    if (strings == list->count) {
        emit(c, (struct filter_op){.code = FILTER_IN_TEXTS}, buf_span(&texts), 1);
    } else {
        for (uint32_t i = 0; i < list->count; i++) {
            compile_constant(c, &list->items[i]);
        }
        emit(c, (struct filter_op){.code = FILTER_IN, .count = list->count}, span_of(NULL, 0),
             list->count + 1);
    }
    buf_deinit(&texts);
}

// The bounds of `between` may also be written as one item, {range, FROM, TO}.
static bool compile_operation(struct compiler *c, const struct erlang_term *t, const struct operation *o)
{
    const bool has_range =
        o->code == FILTER_BETWEEN && is_node(t, o->name, 2) && is_node(&t->items[2], "range", 2);
    if (!has_range && !is_node(t, o->name, o->operands)) {
        return false;
    }
    compile(c, &t->items[1]);
    for (uint32_t i = 1; i < o->operands; i++) {
        compile(c, has_range ? &t->items[2].items[i] : &t->items[i + 1]);
    }
    emit(c, (struct filter_op){.code = o->code}, span_of(NULL, 0), o->operands);
    negate_if(c, o->is_negated);
    return true;
}

// The reader of terms bounds the depth.
static void compile(struct compiler *c, const struct erlang_term *t)
{
    if (is_node(t, "ident", 1) && t->items[1].type == ERLANG_STRING) {
        emit(c, (struct filter_op){.code = FILTER_APPLICATION}, text_of(&t->items[1]), 0);
    } else if (is_node(t, "like", 3) || is_node(t, "not_like", 3)) {
        compile_like(c, t);
        negate_if(c, is_node(t, "not_like", 3));
    } else if (is_node(t, "in", 2) || is_node(t, "not_in", 2)) {
        compile_in(c, t);
        negate_if(c, is_node(t, "not_in", 2));
    } else {
        for (size_t i = 0; i < sizeof(OPERATIONS) / sizeof(OPERATIONS[0]); i++) {
            if (compile_operation(c, t, &OPERATIONS[i])) {
                return;
            }
        }
        compile_constant(c, t);
    }
}

// Returns NULL, or what is wrong.
static const char *compile_source(struct span source, struct filter_program *to)
{
    struct erlang_term tree;
    struct erlang_error error;
    if (source.len > SOURCE_BYTES_MAX) {
        return "it is longer than 64 KiB";
    }
    if (!erlang_parse(source, &tree, &error)) {
        return error.message;
    }
    struct compiler c = {.to = to};
    compile(&c, &tree);
    erlang_term_deinit(&tree);
    assert(c.error || c.height == 1);
    return c.error;
}

struct jms_selector *jms_selector_create(struct span source, const char **error)
{
    struct jms_selector *s = mem_zalloc(sizeof(*s));
    *error = compile_source(source, &s->program);
    if (*error) {
        jms_selector_destroy(s);
        return NULL;
    }
    return s;
}

void jms_selector_destroy(struct jms_selector *s)
{
    if (s) {
        filter_program_clear(&s->program);
        free(s);
    }
}

static struct filter_value value_of(const struct table_value *v)
{
    int64_t n;
    if (table_value_integer(v, &n)) {
        return (struct filter_value){.type = FILTER_INTEGER, .integer = n};
    }
    switch (v->type) {
    case TABLE_BOOL:
        return (struct filter_value){.type = FILTER_BOOL, .is_true = v->b};
    case TABLE_F32:
        return (struct filter_value){.type = FILTER_REAL, .real = (double)v->f32};
    case TABLE_F64:
        return (struct filter_value){.type = FILTER_REAL, .real = v->f64};
    case TABLE_TIMESTAMP:
        return (struct filter_value){.type = FILTER_INTEGER, .integer = v->u};
    case TABLE_STRING:
    case TABLE_BINARY:
        return (struct filter_value){.type = FILTER_BYTES, .bytes = v->bytes};
    case TABLE_VOID:
        return (struct filter_value){.type = FILTER_UNKNOWN};
    default:
        return (struct filter_value){.type = FILTER_OTHER};
    }
}

static struct filter_value find_header(const void *ctx, struct span name, uint64_t *steps)
{
    struct table_reader headers = table_reader_of(*(const struct span *)ctx);
    struct span key;
    for (struct table_value v; table_next(&headers, &key, &v); *steps += HEADER_STEPS) {
        if (span_equal(key, name)) {
            return value_of(&v);
        }
    }
    return (struct filter_value){.type = FILTER_UNKNOWN};
}

bool jms_selector_matches(const struct jms_selector *s, struct span headers, uint64_t *steps)
{
    return filter_run_on(&s->program, find_header, &headers, steps);
}
