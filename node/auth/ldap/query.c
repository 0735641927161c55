// SPDX-License-Identifier: Apache-2.0
// Turns a term into a query. Whatever could only fail or deny later is an error here.
#include "node/auth/ldap/query.h"
#include "node/base/escape.h"
#include "node/base/mem.h"
#include "node/base/utf8.h"
#include "node/broker/access/users.h"
#include "node/broker/pattern.h"
#include "node/config/erlang_term.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum { EXCERPT_BYTES = 24 };

struct builder {
    struct span source;
    enum ldap_variable last;  // The last variable that this query knows.
    struct buf *error;
};

static const struct {
    const char *name;
    uint32_t arguments_min, arguments_max;
    const char *usage;
} forms[FORM_TAGS] = {
    [FORM_CONSTANT] = {"constant", 1, 1, "{constant, true} or {constant, false}"},
    [FORM_EXISTS] = {"exists", 1, 1, "{exists, DN}"},
    [FORM_IN_GROUP] = {"in_group", 1, 2, "{in_group, DN} or {in_group, DN, Attribute}"},
    [FORM_IN_GROUP_NESTED] = {"in_group_nested", 1, 3, "{in_group_nested, DN[, Attribute[, Scope]]}"},
    [FORM_FOR] = {"for", 1, 1, "{for, [{Variable, Value, Query}, ...]}"},
    [FORM_NOT] = {"not", 1, 1, "{'not', Query}"},
    [FORM_AND] = {"and", 1, 1, "{'and', [Query, ...]}"},
    [FORM_OR] = {"or", 1, 1, "{'or', [Query, ...]}"},
    [FORM_EQUALS] = {"equals", 2, 2, "{equals, Text, Text}"},
    [FORM_MATCH] = {"match", 2, 2, "{match, Text, Regex}"},
    [FORM_STRING] = {"string", 1, 1, "{string, \"text\"}"},
    [FORM_ATTRIBUTE] = {"attribute", 2, 2, "{attribute, DN, Attribute}"},
};

// Appends the line and the column of byte `at`, the text there, and the message. Returns false.
__attribute__((format(printf, 4, 5))) static bool fail_at(struct span source, size_t at, struct buf *error,
                                                          const char *format, ...)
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

static bool expected(const struct builder *b, const struct erlang_term *t, const char *what)
{
    return fail_at(b->source, t->at, b->error, "expected %s", what);
}

static bool is_word(const struct erlang_term *t, const char *word)
{
    return t->text && strcmp(t->text, word) == 0;
}

static char *copy(const char *text)
{
    return mem_strndup(text, strlen(text));
}

static void add_parts(struct ldap_query *q, uint32_t count)
{
    q->parts = mem_zalloc((count + 1) * sizeof(*q->parts));
    q->count = count;
}

// Returns FORM_TAGS if `t` is none of the forms.
static enum ldap_form form_of(const struct erlang_term *t)
{
    enum ldap_form form = t->type == ERLANG_TUPLE && t->count > 0 ? 0 : FORM_TAGS;
    while (form < FORM_TAGS && !is_word(&t->items[0], forms[form].name)) {
        form++;
    }
    return form;
}

static bool build_template(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    if (t->type != ERLANG_STRING || strlen(t->text) != t->text_len) {
        return expected(b, t, "a string in double quotes");
    }
    q->text = copy(t->text);
    const struct span unknown = ldap_template_check(t->text, b->last);
    return unknown.len == 0 ||
           fail_at(b->source, t->at, b->error, "this query has no variable %.80s", escape_name(unknown).text);
}

// The arguments are a DN, and optionally an attribute and a scope.
static bool build_entry(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    if (!build_template(b, &t->items[1], q)) {
        return false;
    }
    if (t->count > 2 && (t->items[2].type != ERLANG_STRING || !ldap_is_attribute(t->items[2].text))) {
        return expected(b, &t->items[2], "the name of an attribute in double quotes");
    }
    q->attribute = copy(t->count > 2 ? t->items[2].text : "member");
    q->scope = SCOPE_SUBTREE;
    if (t->count < 4 || is_word(&t->items[3], "subtree")) {
        return true;
    }
    q->scope = SCOPE_CHILDREN;
    const struct erlang_term *scope = &t->items[3];
    return is_word(scope, "single_level") || is_word(scope, "singlelevel") || is_word(scope, "one_level") ||
           is_word(scope, "onelevel") || expected(b, scope, "subtree or single_level");
}

static bool check_regex(const struct builder *b, const struct erlang_term *t, const struct ldap_query *q)
{
    struct ldap_values samples;
    for (enum ldap_variable v = 0; v < LDAP_VARIABLES; v++) {
        samples.of[v] = span_str("x");
    }
    struct buf regex = {0}, why = {0};
    ldap_template_fill(q->text, PLACE_REGEX, &samples, &regex);
    const bool is_valid = pattern_check((const char *)regex.ptr, &why) ||
                          fail_at(b->source, t->at, b->error, "this is no regular expression: %.*s",
                                  (int)why.len, (const char *)why.ptr);
    buf_deinit(&regex);
    buf_deinit(&why);
    return is_valid;
}

static bool has_arguments(const struct builder *b, const struct erlang_term *t, enum ldap_form form)
{
    return (t->count > forms[form].arguments_min && t->count <= forms[form].arguments_max + 1) ||
           expected(b, t, forms[form].usage);
}

static bool build_text(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    q->form = t->type == ERLANG_STRING ? FORM_STRING : form_of(t);
    if (t->type == ERLANG_STRING) {
        return build_template(b, t, q);
    }
    if (q->form != FORM_STRING && q->form != FORM_ATTRIBUTE) {
        return expected(b, t, "a string, {string, \"text\"} or {attribute, DN, Attribute}");
    }
    return has_arguments(b, t, q->form) && build_entry(b, t, q);
}

static bool build(const struct builder *b, const struct erlang_term *t, struct ldap_query *q);

static bool build_case(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    if (t->type != ERLANG_TUPLE || t->count != 3 || !t->items[0].text || !t->items[1].text) {
        return expected(b, t, "{Variable, Value, Query}");
    }
    const struct erlang_term *value = &t->items[1];
    q->variable = ldap_variable_find(span_str(t->items[0].text));
    q->label = copy(value->text);
    if (q->variable > b->last) {
        return expected(b, &t->items[0], "a variable that this query has");
    }
    if (q->variable == VARIABLE_PERMISSION && !is_word(value, "configure") && !is_word(value, "write") &&
        !is_word(value, "read")) {
        return expected(b, value, "configure, write or read");
    }
    if (q->variable == VARIABLE_RESOURCE && !is_word(value, "queue") && !is_word(value, "exchange") &&
        !is_word(value, "topic")) {
        return expected(b, value, "queue, exchange or topic");
    }
    return build(b, &t->items[2], q);
}

static bool build_tag(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    const char *tag = t->type == ERLANG_TUPLE && t->count == 2 ? t->items[0].text : NULL;
    if (!tag) {
        return expected(b, t, "{Tag, Query}");
    }
    if (tag[0] == '\0' || strlen(tag) > UINT8_MAX || !utf8_is_valid(span_str(tag))) {
        return expected(b, &t->items[0], "a tag of 1 to 255 bytes of UTF-8");
    }
    q->label = copy(tag);
    return build(b, &t->items[1], q);
}

static bool build_list(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    if (t->type != ERLANG_LIST) {
        return expected(b, t, "a list in square brackets");
    }
    if (q->form == FORM_TAGS && t->count > USER_TAGS_MAX) {
        return fail_at(b->source, t->at, b->error, "there are more than %d tags", USER_TAGS_MAX);
    }
    add_parts(q, t->count);
    for (uint32_t i = 0; i < t->count; i++) {
        if (!(q->form == FORM_TAGS  ? build_tag
              : q->form == FORM_FOR ? build_case
                                    : build)(b, &t->items[i], &q->parts[i])) {
            return false;
        }
    }
    return true;
}

static bool build(const struct builder *b, const struct erlang_term *t, struct ldap_query *q)
{
    q->form = form_of(t);
    if (q->form >= FORM_STRING) {
        return expected(
            b, t,
            "a query: {constant, ...}, exists, in_group, in_group_nested, for, 'not', 'and', 'or', "
            "equals or match");
    }
    if (!has_arguments(b, t, q->form)) {
        return false;
    }
    const struct erlang_term *first = &t->items[1];
    switch (q->form) {
    case FORM_CONSTANT:
        q->constant = is_word(first, "true");
        return q->constant || is_word(first, "false") || expected(b, first, "true or false");
    case FORM_FOR:
    case FORM_AND:
    case FORM_OR:
        return build_list(b, first, q);
    case FORM_NOT:
        add_parts(q, 1);
        return build(b, first, q->parts);
    case FORM_EQUALS:
    case FORM_MATCH:
        add_parts(q, 2);
        return build_text(b, first, &q->parts[0]) && build_text(b, &t->items[2], &q->parts[1]) &&
               (q->form == FORM_EQUALS || q->parts[1].form != FORM_STRING ||
                check_regex(b, &t->items[2], &q->parts[1]));
    default:
        return build_entry(b, t, q);
    }
}

bool ldap_query_parse(struct span source, enum ldap_purpose purpose, struct ldap_query *out,
                      struct buf *error)
{
    static const enum ldap_variable last[LDAP_PURPOSES] = {[PURPOSE_TAGS] = VARIABLE_VHOST,
                                                           [PURPOSE_VHOST] = VARIABLE_CLIENT_ID,
                                                           [PURPOSE_RESOURCE] = VARIABLE_PERMISSION,
                                                           [PURPOSE_TOPIC] = VARIABLE_ROUTING_KEY};
    const struct builder b = {source, last[purpose], error};
    *out = (struct ldap_query){.form = FORM_TAGS};
    struct erlang_term term;
    struct erlang_error why;
    if (!erlang_parse(source, &term, &why)) {
        return fail_at(source, why.at, error, "%s", why.message);
    }
    const bool is_valid = purpose == PURPOSE_TAGS ? build_list(&b, &term, out) : build(&b, &term, out);
    erlang_term_deinit(&term);
    if (!is_valid) {
        ldap_query_deinit(out);
    }
    return is_valid;
}

void ldap_query_deinit(struct ldap_query *q)
{
    for (uint32_t i = 0; i < q->count; i++) {
        ldap_query_deinit(&q->parts[i]);
    }
    free(q->parts);
    free(q->text);
    free(q->attribute);
    free(q->label);
    *q = (struct ldap_query){0};
}

bool ldap_query_has(const struct ldap_query *q, enum ldap_form form)
{
    bool has = q->form == form;
    for (uint32_t i = 0; !has && i < q->count; i++) {
        has = ldap_query_has(&q->parts[i], form);
    }
    return has;
}

bool ldap_query_searches(const struct ldap_query *q)
{
    return ldap_query_has(q, FORM_EXISTS) || ldap_query_has(q, FORM_IN_GROUP) ||
           ldap_query_has(q, FORM_IN_GROUP_NESTED) || ldap_query_has(q, FORM_ATTRIBUTE);
}
