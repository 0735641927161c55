// SPDX-License-Identifier: Apache-2.0
// RabbitMQ 4 keeps the bare message as it was encoded. The message annotations are decoded, mostly as
// {Type, Value}, and the header's fields are among its own annotations. Those two sections are encoded again.
//
// Values get their widest encoding, which also suits the items of an array. TERM_DEPTH_MAX bounds the
// recursion.
#include "node/message/internal.h"
#include "node/tools/import/message/forms.h"
#include "proto/amqp10/sections.h"

enum shape { EMPTY, BOOLEAN, INTEGER, REAL, FIXED, VARIABLE, LIST, MAP, ARRAY };
enum { DESCRIBED = 0 };

static const struct format {
    const char *name;
    enum shape shape;
    uint8_t code, width;
} formats[] = {
    {"null", EMPTY, 0x40, 0},      {"boolean", BOOLEAN, 0x56, 1}, {"ubyte", INTEGER, 0x50, 1},
    {"byte", INTEGER, 0x51, 1},    {"ushort", INTEGER, 0x60, 2},  {"short", INTEGER, 0x61, 2},
    {"uint", INTEGER, 0x70, 4},    {"int", INTEGER, 0x71, 4},     {"char", INTEGER, 0x73, 4},
    {"ulong", INTEGER, 0x80, 8},   {"long", INTEGER, 0x81, 8},    {"timestamp", INTEGER, 0x83, 8},
    {"float", REAL, 0x72, 4},      {"double", REAL, 0x82, 8},     {"uuid", FIXED, 0x98, 16},
    {"binary", VARIABLE, 0xb0, 0}, {"utf8", VARIABLE, 0xb1, 0},   {"symbol", VARIABLE, 0xb3, 0},
    {"list", LIST, 0xd0, 0},       {"map", MAP, 0xd1, 0},         {"array", ARRAY, 0xf0, 0},
};

static const struct format *format_named(struct span name)
{
    for (size_t i = 0; i < sizeof(formats) / sizeof(formats[0]); i++) {
        if (span_equal(name, span_str(formats[i].name))) {
            return &formats[i];
        }
    }
    return NULL;
}

static bool put_value(const struct term *t, struct buf *to);
static bool put_content(const struct format *f, const struct term *t, struct buf *to);

static bool put_number(const struct format *f, const struct term *value, struct buf *to)
{
    uint64_t bits;
    int64_t negative;
    if (f->shape == REAL && term_is(value, TERM_FLOAT)) {
        const float narrow = (float)value->real;
        bits = 0;
        memcpy(&bits, f->width == sizeof(narrow) ? (const void *)&narrow : &value->real, f->width);
    } else if (term_i64(value, &negative)) {
        bits = (uint64_t)negative;
    } else if (!term_u64(value, &bits)) {
        return false;
    }
    for (unsigned i = f->width; i > 0; i--) {
        buf_u8(to, (uint8_t)(bits >> 8 * (i - 1)));
    }
    return true;
}

// In an array of described values, both the type and each item are {described, Descriptor, _}.
static bool put_array_items(const struct term *type, const struct term *items, struct buf *to)
{
    const bool is_described = term_is_record(type, "described", 3);
    if (is_described) {
        buf_u8(to, DESCRIBED);
    }
    const struct format *f = format_named(term_bytes(is_described ? term_at(type, 2) : type));
    if (!f || (is_described && !put_value(term_at(type, 1), to))) {
        return false;
    }
    buf_u8(to, f->code);
    for (uint32_t i = 0; i < term_count(items); i++) {
        const struct term *item = term_at(items, i);
        if (!put_content(f, is_described ? term_at(item, 2) : item, to)) {
            return false;
        }
    }
    return true;
}

static bool put_compound(enum shape shape, const struct term *array_type, const struct term *items,
                         struct buf *to)
{
    const size_t at = to->len;
    buf_u32be(to, 0);
    buf_u32be(to, term_count(items) * (shape == MAP ? 2 : 1));
    bool is_valid = term_is(items, TERM_LIST) && (shape != ARRAY || put_array_items(array_type, items, to));
    for (uint32_t i = 0; is_valid && shape != ARRAY && i < term_count(items); i++) {
        const struct term *item = term_at(items, i);
        if (shape == MAP) {
            is_valid = put_value(term_at(item, 0), to) && put_value(term_at(item, 1), to);
        } else {
            is_valid = put_value(item, to);
        }
    }
    buf_patch_u32be(to, at, (uint32_t)(to->len - at - sizeof(uint32_t)));
    return is_valid;
}

// Appends a value without its format code.
static bool put_content(const struct format *f, const struct term *t, struct buf *to)
{
    const struct term *value = term_is(t, TERM_TUPLE) ? term_at(t, term_count(t) - 1) : t;
    if (f->width > 0 && term_is(value, TERM_BINARY)) {  // A UUID, or a number that Erlang cannot hold.
        buf_span_bytes(to, term_bytes(value));
        return term_bytes(value).len == f->width;
    }
    switch (f->shape) {
    case EMPTY:
        return true;
    case BOOLEAN:
        buf_u8(to, term_is_atom(value, "true"));
        return term_is(value, TERM_ATOM);
    case INTEGER:
    case REAL:
        return put_number(f, value, to);
    case VARIABLE:
        buf_str32be(to, term_bytes(value));
        return term_is(value, TERM_BINARY);
    case FIXED:
        return false;
    default:
        return put_compound(f->shape, term_at(t, 1), value, to);
    }
}

static bool put_value(const struct term *t, struct buf *to)
{
    uint64_t code;
    bool flag;
    if (term_bool(t, &flag)) {
        amqp10_put_flag(to, flag);
        return true;
    }
    if (term_is_record(t, "described", 3)) {
        buf_u8(to, DESCRIBED);
        return put_value(term_at(t, 1), to) && put_value(term_at(t, 2), to);
    }
    if (term_is_record(t, "as_is", 3) && term_u64(term_at(t, 1), &code)) {
        buf_u8(to, (uint8_t)code);
        return term_put_iodata(term_at(t, 2), to);
    }
    const struct span name = term_bytes(term_is(t, TERM_TUPLE) ? term_at(t, 0) : t);
    const struct format *f = format_named(term_is_atom(t, "undefined") ? span_str("null") : name);
    if (!f) {
        return false;
    }
    buf_u8(to, f->code);
    return put_content(f, t, to);
}

static void put_header(const struct term *annotations, struct buf *to)
{
    struct amqp10_value fields[AMQP10_HEADER_FIELDS] = {0};
    uint64_t number;
    fields[AMQP10_DURABLE] = amqp10_number(AMQP10_BOOL, !term_is_atom(term_get(annotations, "d"), "false"));
    if (term_u64(term_get(annotations, "p"), &number) && number <= UINT8_MAX) {
        fields[AMQP10_PRIORITY] = amqp10_number(AMQP10_UBYTE, number);
    }
    if (term_u64(term_get(annotations, "ttl"), &number) && number <= UINT32_MAX) {
        fields[AMQP10_TTL] = amqp10_number(AMQP10_UINT, number);
    }
    amqp10_fields_put(to, AMQP10_HEADER, fields, AMQP10_HEADER_FIELDS);
}

bool form_amqp10_read(const struct term *data, const struct term *annotations, struct rabbit_buffers *b,
                      struct rabbit_content *out)
{
    struct span bare;
    if (!term_is_record(data, "v1", 7) || !term_binary(term_at(data, 2), &bare)) {
        return false;
    }
    put_header(annotations, &b->body);
    if (term_count(term_at(data, 1)) > 0) {
        amqp10_put_descriptor(&b->body, AMQP10_MESSAGE_ANNOTATIONS);
        buf_u8(&b->body, format_named(span_str("map"))->code);
        if (!put_compound(MAP, NULL, term_at(data, 1), &b->body)) {
            return false;
        }
    }
    buf_span_bytes(&b->body, bare);
    *out = (struct rabbit_content){.encoding = MESSAGE_AMQP10, .body = buf_span(&b->body)};
    message_remove_internal(MESSAGE_PART_AMQP10, &out->body, &b->cleaned_body);
    struct amqp10_sections sections;
    return amqp10_sections_read(out->body, &sections) == RC_OK;
}
