// SPDX-License-Identifier: Apache-2.0
// Decoded arguments and headers as field tables (term_table.h).
#include "node/tools/import/term/term_table.h"
#include "proto/amqp09/table.h"
#include <math.h>

static const struct field_type {
    enum table_type type;
    size_t integer_bytes;  // 0 if it is no integer.
} field_types[] = {
    {TABLE_STRING, 0}, {TABLE_I64, 8},    {TABLE_I32, 4},       {TABLE_BOOL, 0},    {TABLE_TABLE, 0},
    {TABLE_ARRAY, 0},  {TABLE_I8, 1},     {TABLE_TIMESTAMP, 8}, {TABLE_U8, 1},      {TABLE_I16, 2},
    {TABLE_U16, 2},    {TABLE_U32, 4},    {TABLE_F32, 0},       {TABLE_DECIMAL, 0}, {TABLE_F64, 0},
    {TABLE_VOID, 0},   {TABLE_BINARY, 0},
};

static bool put_entries(const struct term *list, bool has_keys, uint32_t depth, struct buf *out);

// RabbitMQ sends the low bytes of a number that is too large for its type.
static bool put_integer(const struct term *value, size_t bytes, struct buf *out)
{
    uint64_t bits = 0;
    if (term_is(value, TERM_INTEGER)) {
        bits = (uint64_t)value->integer;
    } else if (!term_u64(value, &bits)) {
        return false;
    }
    while (bytes-- > 0) {
        buf_u8(out, (uint8_t)(bits >> 8 * bytes));
    }
    return true;
}

// Erlang has no infinity and no NaN, so RabbitMQ keeps those as their bytes or as atoms.
static bool put_float(const struct term *value, size_t bytes, struct buf *out)
{
    struct table_value v = {.type = TABLE_F64};
    if (term_is(value, TERM_BINARY) && value->count == bytes) {
        buf_u8(out, bytes == sizeof(float) ? TABLE_F32 : TABLE_F64);
        return term_put_iodata(value, out);
    }
    if (term_is(value, TERM_FLOAT)) {
        v.f64 = value->real;
    } else if (term_is(value, TERM_INTEGER)) {
        v.f64 = (double)value->integer;
    } else if (term_is_atom(value, "NaN")) {
        v.f64 = NAN;
    } else if (term_is_atom(value, "Infinity") || term_is_atom(value, "-Infinity")) {
        v.f64 = term_is_atom(value, "Infinity") ? INFINITY : -INFINITY;
    } else {
        return false;
    }
    if (bytes == sizeof(float)) {
        v = (struct table_value){.type = TABLE_F32, .f32 = (float)v.f64};
    }
    array_put(out, &v);
    return true;
}

static bool put_value(const struct field_type *f, const struct term *value, uint32_t depth, struct buf *out)
{
    if (f->type == TABLE_F32 || f->type == TABLE_F64) {
        return put_float(value, f->type == TABLE_F32 ? sizeof(float) : sizeof(double), out);
    }
    buf_u8(out, (uint8_t)f->type);
    if (f->integer_bytes > 0) {
        return put_integer(value, f->integer_bytes, out);
    }
    if (f->type == TABLE_VOID) {
        return true;
    }
    if (f->type == TABLE_BOOL) {
        buf_u8(out, term_is_atom(value, "true"));
        return term_is(value, TERM_ATOM);
    }
    if (f->type == TABLE_DECIMAL) {
        return put_integer(term_at(value, 0), 1, out) && put_integer(term_at(value, 1), 4, out);
    }
    const bool is_nested = f->type == TABLE_TABLE || f->type == TABLE_ARRAY;
    const size_t at = table_begin(out);
    const bool ok =
        is_nested ? put_entries(value, f->type == TABLE_TABLE, depth + 1, out) : term_put_iodata(value, out);
    table_end(out, at);
    return ok;
}

static bool put_field(const struct term *type, const struct term *value, uint32_t depth, struct buf *out)
{
    for (size_t i = 0; i < sizeof(field_types) / sizeof(field_types[0]); i++) {
        if (term_is_atom(type, table_type_name(field_types[i].type))) {
            return put_value(&field_types[i], value, depth, out);
        }
    }
    return false;
}

static bool put_key(const struct term *key, struct buf *out)
{
    buf_u8(out, 0);
    const size_t start = out->len;
    if (!term_put_iodata(key, out) || out->len - start > UINT8_MAX) {
        return false;
    }
    out->ptr[start - 1] = (uint8_t)(out->len - start);
    return true;
}

static bool put_entries(const struct term *list, bool has_keys, uint32_t depth, struct buf *out)
{
    if (!term_is(list, TERM_LIST) || depth > TABLE_DEPTH_MAX) {
        return false;
    }
    const uint32_t type_at = has_keys ? 1 : 0;
    for (uint32_t i = 0; i < list->count; i++) {
        const struct term *entry = term_at(list, i);
        if (!term_is_tuple(entry, type_at + 2) || (has_keys && !put_key(term_at(entry, 0), out)) ||
            !put_field(term_at(entry, type_at), term_at(entry, type_at + 1), depth, out)) {
            return false;
        }
    }
    return true;
}

bool term_put_table(const struct term *list, struct buf *out)
{
    return put_entries(list, true, 1, out);
}

bool term_put_field(const struct term *type, const struct term *value, struct buf *out)
{
    return put_field(type, value, 1, out);
}
