// SPDX-License-Identifier: Apache-2.0
// Finds the filter expressions in a filter set, and compiles the property filters.
#include "node/base/mem.h"
#include "proto/amqp10/filter_program.h"
#include "proto/amqp10/frame.h"
#include <stdlib.h>

enum kind { PROPERTIES, APPLICATION_PROPERTIES, SQL, KINDS };
// Only so many expressions of a filter set are compiled. At most two of them can be in force.
enum { ATTEMPTS_MAX = 8 };

// A kind is in force if its program is not empty.
struct amqp10_filter {
    struct filter_program programs[KINDS];
    uint32_t entries[KINDS];
};

#define ONLY(type) (1u << AMQP10_##type)
#define ID_TYPES (ONLY(ULONG) | ONLY(UUID) | ONLY(BINARY) | ONLY(STRING))
static const struct {
    const char *name;
    uint32_t types;
} FIELDS[FILTER_PROPERTY_FIELDS] = {
    {"message-id", ID_TYPES},
    {"user-id", ONLY(BINARY)},
    {"to", ONLY(STRING)},
    {"subject", ONLY(STRING)},
    {"reply-to", ONLY(STRING)},
    {"correlation-id", ID_TYPES},
    {"content-type", ONLY(SYMBOL)},
    {"content-encoding", ONLY(SYMBOL)},
    {"absolute-expiry-time", ONLY(TIMESTAMP)},
    {"creation-time", ONLY(TIMESTAMP)},
    {"group-id", ONLY(STRING)},
    {"group-sequence", ONLY(UINT)},
    {"reply-to-group-id", ONLY(STRING)},
};

int filter_property_index(struct span name, char separator)
{
    for (int i = 0; i < FILTER_PROPERTY_FIELDS; i++) {
        const char *field = FIELDS[i].name;
        bool is_same = name.len == strlen(field);
        for (size_t at = 0; is_same && at < name.len; at++) {
            is_same = (char)name.ptr[at] == (field[at] == '-' ? separator : field[at]);
        }
        if (is_same) {
            return i;
        }
    }
    return -1;
}

void filter_emit(struct filter_program *p, struct filter_op op, struct span text)
{
    op.text_at = (uint32_t)p->texts.len;
    op.text_len = (uint32_t)text.len;
    buf_span_bytes(&p->texts, text);
    buf_bytes(&p->ops, &op, sizeof(op));
}

// Compares the top of the stack with the value. Returns false for an unknown modifier.
static bool emit_comparison(struct filter_program *p, const struct amqp10_value *wanted)
{
    struct span text = wanted->bytes;
    if (wanted->type == AMQP10_STRING && span_starts_with(text, "&")) {
        const bool is_prefix = span_starts_with(text, "&p:");
        if (is_prefix || span_starts_with(text, "&s:")) {
            filter_emit(p, (struct filter_op){.code = is_prefix ? FILTER_PREFIX : FILTER_SUFFIX},
                        span_of(text.ptr + strlen("&p:"), text.len - strlen("&p:")));
            return true;
        }
        if (!span_starts_with(text, "&&")) {
            return false;
        }
        text = span_of(text.ptr + 1, text.len - 1);
    }
    filter_emit(p, (struct filter_op){.code = FILTER_CONSTANT, .constant = filter_value_of(wanted)}, text);
    filter_emit(p, (struct filter_op){.code = FILTER_EQUAL}, span_of(NULL, 0));
    return true;
}

static bool compile_entry(struct filter_program *p, enum kind kind, const struct amqp10_value *key,
                          const struct amqp10_value *wanted)
{
    if (kind == APPLICATION_PROPERTIES) {
        const bool is_null = wanted->type == AMQP10_NULL;
        filter_emit(p, (struct filter_op){.code = is_null ? FILTER_HOLDS_NULL : FILTER_APPLICATION},
                    key->bytes);
        return key->type == AMQP10_STRING && (is_null || emit_comparison(p, wanted));
    }
    const int field = key->type == AMQP10_SYMBOL ? filter_property_index(key->bytes, '-') : -1;
    if (field < 0 || !(FIELDS[field].types & 1u << wanted->type)) {
        return false;
    }
    filter_emit(p, (struct filter_op){.code = FILTER_PROPERTY, .count = (uint32_t)field}, span_of(NULL, 0));
    return emit_comparison(p, wanted);
}

static bool compile(struct filter_program *p, enum kind kind, const struct amqp10_value *expression)
{
    if (kind == SQL) {
        return expression->type == AMQP10_STRING && filter_sql_compile(expression->bytes, p);
    }
    if (expression->type != AMQP10_MAP || expression->count == 0 ||
        expression->count > 2 * AMQP10_FILTER_ENTRIES_MAX) {
        return false;
    }
    struct amqp10_items items = amqp10_items_of(expression);
    for (struct amqp10_value key, wanted; amqp10_next(&items, &key) && amqp10_next(&items, &wanted);) {
        if (!compile_entry(p, kind, &key, &wanted)) {
            return false;
        }
    }
    return !items.r.is_bad;
}

// Returns KINDS for an entry that is no filter expression.
static enum kind kind_of(const struct amqp10_value *key, const struct amqp10_value *descriptor)
{
    static const struct {
        uint64_t code;
        const char *name;
    } DESCRIPTORS[KINDS] = {[PROPERTIES] = {0x173, "amqp:properties-filter"},
                            [APPLICATION_PROPERTIES] = {0x174, "amqp:application-properties-filter"},
                            [SQL] = {0x120, "amqp:sql-filter"}};
    for (enum kind kind = 0; kind < KINDS; kind++) {
        if (descriptor->type == AMQP10_ULONG
                ? descriptor->number == DESCRIPTORS[kind].code
                : span_equal(descriptor->bytes, span_str(DESCRIPTORS[kind].name))) {
            return kind != SQL || span_equal(key->bytes, span_str("sql-filter")) ? kind : KINDS;
        }
    }
    return KINDS;
}

void filter_program_clear(struct filter_program *p)
{
    buf_deinit(&p->ops);
    buf_deinit(&p->texts);
    *p = (struct filter_program){0};
}

// An SQL filter and property filters exclude each other.
static void put_in_force(struct amqp10_filter *f, enum kind kind, uint32_t index,
                         struct filter_program program)
{
    for (enum kind other = 0; other < KINDS; other++) {
        if (other == kind || other == SQL || kind == SQL) {
            filter_program_clear(&f->programs[other]);
        }
    }
    f->programs[kind] = program;
    f->entries[kind] = index;
}

struct amqp10_filter *amqp10_filter_create(const struct amqp10_value *filter_set)
{
    struct amqp10_filter *f = NULL;
    struct amqp10_items items = amqp10_items_of(filter_set);
    struct amqp10_value key, described, descriptor, expression;
    for (uint32_t index = 0, attempts = 0; attempts < ATTEMPTS_MAX && amqp10_next(&items, &key); index++) {
        struct reader r = reader_of(amqp10_next_encoded(&items, &described));
        const bool is_read = amqp10_read_descriptor(&r, &descriptor) && amqp10_read(&r, &expression);
        const enum kind kind = is_read ? kind_of(&key, &descriptor) : KINDS;
        struct filter_program program = {0};
        attempts += kind != KINDS;
        if (kind != KINDS && compile(&program, kind, &expression)) {
            f = f ? f : mem_zalloc(sizeof(*f));
            put_in_force(f, kind, index, program);
        } else {
            filter_program_clear(&program);
        }
    }
    return f;
}

void amqp10_filter_destroy(struct amqp10_filter *f)
{
    for (enum kind kind = 0; f && kind < KINDS; kind++) {
        filter_program_clear(&f->programs[kind]);
    }
    free(f);
}

bool amqp10_filter_has_entry(const struct amqp10_filter *f, uint32_t index)
{
    for (enum kind kind = 0; f && kind < KINDS; kind++) {
        if (f->programs[kind].ops.len > 0 && f->entries[kind] == index) {
            return true;
        }
    }
    return false;
}

size_t amqp10_filter_bytes(const struct amqp10_filter *f)
{
    size_t bytes = f ? sizeof(*f) : 0;
    for (enum kind kind = 0; f && kind < KINDS; kind++) {
        bytes += f->programs[kind].ops.cap + f->programs[kind].texts.cap;
    }
    return bytes;
}

bool amqp10_filter_matches(const struct amqp10_filter *f, struct span message, int64_t now_ms,
                           uint64_t *steps)
{
    for (enum kind kind = 0; kind < KINDS; kind++) {
        if (f->programs[kind].ops.len > 0 && !filter_run(&f->programs[kind], message, now_ms, steps)) {
            return false;
        }
    }
    return true;
}
