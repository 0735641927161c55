// SPDX-License-Identifier: Apache-2.0
#include "proto/amqp10/sections.h"

static const char *const DESCRIPTOR_NAMES[] = {
    "amqp:header:list",
    "amqp:delivery-annotations:map",
    "amqp:message-annotations:map",
    "amqp:properties:list",
    "amqp:application-properties:map",
    "amqp:data:binary",
    "amqp:amqp-sequence:list",
    "amqp:amqp-value:*",
    "amqp:footer:map",
};

enum { SMALL_DESCRIPTOR = 0x0053 };  // A code of one byte follows.

__attribute__((noinline)) static uint64_t read_any_section(struct reader *r, struct amqp10_value *value)
{
    struct amqp10_value descriptor;
    if (!amqp10_read_descriptor(r, &descriptor) || !amqp10_read(r, value)) {
        return 0;
    }
    if (descriptor.type == AMQP10_ULONG) {
        return descriptor.number;
    }
    for (uint64_t code = AMQP10_HEADER; descriptor.type == AMQP10_SYMBOL && code <= AMQP10_FOOTER; code++) {
        if (span_equal(descriptor.bytes, span_str(DESCRIPTOR_NAMES[code - AMQP10_HEADER]))) {
            return code;
        }
    }
    return 0;
}

// Returns the numeric descriptor of the section, or 0 if it is malformed.
static inline uint64_t read_section(struct reader *r, struct amqp10_value *value)
{
    struct reader usual = *r;
    if (reader_u16be(&usual) != SMALL_DESCRIPTOR) {
        return read_any_section(r, value);
    }
    const uint8_t code = reader_u8(&usual);
    *r = usual;
    return amqp10_read(r, value) ? code : 0;
}

static bool keep(struct amqp10_value *to, const struct amqp10_value *value, enum amqp10_type type)
{
    *to = *value;
    return value->type == type || value->type == AMQP10_NULL;
}

static bool take_section(struct amqp10_sections *out, uint64_t section, const struct amqp10_value *value)
{
    switch (section) {
    case AMQP10_HEADER:
        return keep(&out->header, value, AMQP10_LIST);
    case AMQP10_MESSAGE_ANNOTATIONS:
        return keep(&out->annotations, value, AMQP10_MAP);
    case AMQP10_PROPERTIES:
        return keep(&out->properties, value, AMQP10_LIST);
    case AMQP10_APPLICATION_PROPERTIES:
        return keep(&out->application_properties, value, AMQP10_MAP);
    case AMQP10_DATA:
        if (out->data_count++ == 0) {
            out->data = value->bytes;
        }
        return value->type == AMQP10_BINARY;
    default:
        return section >= AMQP10_HEADER && section <= AMQP10_FOOTER;
    }
}

enum rc amqp10_sections_read(struct span message, struct amqp10_sections *out)
{
    *out = (struct amqp10_sections){0};
    bool has_other_body = false;
    uint64_t previous = 0;
    struct reader r = reader_of(message);
    while (reader_left(&r) > 0) {
        struct reader start = r;
        struct amqp10_value value;
        const uint64_t section = read_section(&r, &value);
        if (!take_section(out, section, &value)) {
            return RC_MALFORMED;
        }
        const struct span rest = reader_span(&start, reader_left(&start));
        if (section >= AMQP10_PROPERTIES && out->bare.len == 0) {
            out->bare = rest;
        }
        if (section >= AMQP10_DATA && section <= AMQP10_VALUE && out->body.len == 0) {
            out->body = rest;
        }
        const bool may_repeat = section == AMQP10_DATA || section == AMQP10_SEQUENCE;
        out->is_out_of_order |= section < previous || (section == previous && !may_repeat);
        previous = section;
        has_other_body |= section == AMQP10_SEQUENCE || section == AMQP10_VALUE;
    }
    return has_other_body && out->data_count > 0 ? RC_MALFORMED : RC_OK;
}

// It passes only over sections in their usual encoding: a descriptor of one byte, and a value with a size.
bool amqp10_sections_may_have_annotations(struct span message)
{
    enum { FIRST_WITH_SIZE = 0xa0, WIDE_SIZE = 0x10 };
    struct reader r = reader_of(message);
    while (reader_left(&r) > 0 && !r.is_bad) {
        if (reader_u16be(&r) != SMALL_DESCRIPTOR || reader_u8(&r) == AMQP10_MESSAGE_ANNOTATIONS) {
            return true;
        }
        const uint8_t format = reader_u8(&r);
        if (format < FIRST_WITH_SIZE) {
            return true;
        }
        reader_span(&r, format & WIDE_SIZE ? reader_u32be(&r) : reader_u8(&r));
    }
    return r.is_bad;
}

void amqp10_sections_join_data(const struct amqp10_sections *sections, struct buf *to)
{
    struct reader r = reader_of(sections->body);
    while (reader_left(&r) > 0) {
        struct amqp10_value value;
        if (read_section(&r, &value) == AMQP10_DATA) {
            buf_span_bytes(to, value.bytes);
        }
    }
}

void amqp10_fields_read(const struct amqp10_value *list, struct amqp10_value *fields, uint32_t count)
{
    struct amqp10_items items = amqp10_items_of(list);
    for (uint32_t i = 0; i < count; i++) {
        amqp10_next(&items, &fields[i]);
    }
}

void amqp10_fields_put(struct buf *b, enum amqp10_section section, const struct amqp10_value *fields,
                       uint32_t count)
{
    while (count > 0 && fields[count - 1].type == AMQP10_NULL) {
        count--;
    }
    if (count == 0) {
        return;
    }
    amqp10_put_descriptor(b, (uint8_t)section);
    const size_t at = amqp10_begin(b);
    for (uint32_t i = 0; i < count; i++) {
        if (fields[i].type == AMQP10_BOOL) {
            amqp10_put_flag(b, fields[i].number != 0);
        } else {
            amqp10_put(b, fields[i]);
        }
    }
    amqp10_end(b, at, AMQP10_LIST, count);
}
