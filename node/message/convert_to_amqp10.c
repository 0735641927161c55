// SPDX-License-Identifier: Apache-2.0
// AMQP 0-9-1 to AMQP 1.0. Headers that begin with "x-" become message annotations, and other headers become
// application properties, which cannot hold arrays or tables (AMQP 1.0, 3.2.5). A stream keeps those in
// the annotation of original.h, and an AMQP 1.0 consumer gets them in CONVERT_NESTED.
#include "node/base/percent.h"
#include "node/message/convert.h"
#include "node/message/convert_values.h"
#include "node/message/message.h"
#include "node/message/packed_sections.h"
#include "proto/amqp09/content.h"
#include "proto/amqp10/sections.h"

enum { PERSISTENT = 2 };

static struct amqp10_value optional(const struct content_properties *p, uint16_t flag,
                                    struct amqp10_value value)
{
    return p->flags & flag ? value : amqp10_number(AMQP10_NULL, 0);
}

static void put_header(struct buf *to, const struct content_properties *p)
{
    const bool is_persistent = (p->flags & PROPERTY_DELIVERY_MODE) && p->delivery_mode == PERSISTENT;
    if (!(p->flags & PROPERTY_PRIORITY) && p->expiration.len == 0) {
        // These are the bytes that the fields below then make: a list of durable, null, null, true and 0.
        const uint8_t usual[] = {0x00, 0x53, AMQP10_HEADER, 0xc0, 6, 5, is_persistent ? 0x41 : 0x42,
                                 0x40, 0x40, 0x41,          0x43};
        buf_bytes(to, usual, sizeof(usual));
        return;
    }
    const struct amqp10_value fields[AMQP10_HEADER_FIELDS] = {
        [AMQP10_DURABLE] = amqp10_number(AMQP10_BOOL, is_persistent),
        [AMQP10_PRIORITY] = optional(p, PROPERTY_PRIORITY, amqp10_number(AMQP10_UBYTE, p->priority)),
        [AMQP10_TTL] = convert_parse_uint(p->expiration),
        [AMQP10_FIRST_ACQUIRER] = amqp10_number(AMQP10_BOOL, true),
        [AMQP10_DELIVERY_COUNT] = amqp10_number(AMQP10_UINT, 0),
    };
    amqp10_fields_put(to, AMQP10_HEADER, fields, AMQP10_HEADER_FIELDS);
}

static inline uint32_t put_text_annotation(struct buf *to, const char *key, struct span text)
{
    amqp10_put_symbol(to, key);
    amqp10_put(to, amqp10_bytes(AMQP10_STRING, text));
    return 1;
}

uint32_t convert_put_route_annotations(struct buf *to, const struct convert_message *m)
{
    const uint32_t pairs = put_text_annotation(to, "x-routing-key", m->routing_key);
    return pairs + put_text_annotation(to, "x-exchange", m->exchange);
}

static bool is_cc(struct span key, const struct table_value *value)
{
    return value->type == TABLE_ARRAY && span_equal(key, span_str("CC"));
}

bool convert_lacks_place(struct span key, const struct table_value *value)
{
    return convert_is_nested(value) && !span_starts_with(key, "x-") && !is_cc(key, value);
}

bool convert_put_nested_annotation(struct buf *to, struct span headers)
{
    struct buf nested = {0};
    struct table_reader entries = table_reader_of(headers);
    struct span key;
    for (struct table_value value; table_next(&entries, &key, &value);) {
        if (convert_lacks_place(key, &value)) {
            table_put(&nested, key, &value);
        }
    }
    const bool has_any = nested.len > 0;
    if (has_any) {
        amqp10_put_symbol(to, CONVERT_NESTED);
        convert_put_amqp10_value(to, &(struct table_value){.type = TABLE_TABLE, .bytes = buf_span(&nested)});
    }
    buf_deinit(&nested);
    return has_any;
}

bool convert_put_header_annotation(struct buf *to, struct span key, const struct table_value *value)
{
    if (is_cc(key, value)) {
        key = span_str("x-cc");
    }
    if (!span_starts_with(key, "x-") || span_equal(key, span_str("x-exchange")) ||
        span_equal(key, span_str("x-routing-key")) || span_equal(key, span_str(CONVERT_ORIGINAL))) {
        return false;
    }
    if (!span_equal(key, span_str("x-death")) || !convert_put_amqp10_deaths(to, value)) {
        amqp10_put(to, amqp10_bytes(AMQP10_SYMBOL, key));
        convert_put_amqp10_value(to, value);
    }
    return true;
}

static void put_annotations(struct buf *to, const struct convert_message *m,
                            const struct content_properties *p, struct span original,
                            const struct packed_sections *packed)
{
    amqp10_put_descriptor(to, AMQP10_MESSAGE_ANNOTATIONS);
    const size_t at = amqp10_begin(to);
    uint32_t pairs = convert_put_route_annotations(to, m);
    if (original.len > 0) {
        amqp10_put_symbol(to, CONVERT_ORIGINAL);
        buf_span_bytes(to, original);
        pairs++;
    }
    if (p->flags & PROPERTY_TYPE) {
        pairs += put_text_annotation(to, "x-basic-type", p->type);
    }
    struct table_reader headers = table_reader_of(p->headers);
    struct span key;
    struct table_value value;
    while (table_next(&headers, &key, &value)) {
        if (!packed_sections_have(packed, key)) {
            pairs += convert_put_header_annotation(to, key, &value);
        }
    }
    pairs += packed_sections_put_annotations(to, packed, p->headers);
    amqp10_end(to, at, AMQP10_MAP, 2 * pairs);
}

void convert_put_header_and_annotations(struct buf *to, const struct convert_message *m,
                                        const struct content_properties *p, struct span original)
{
    put_header(to, p);
    put_annotations(to, m, p, original, &(struct packed_sections){0});
}

static void put_properties(struct buf *to, const struct content_properties *p)
{
    uint8_t message_uuid[CONVERT_UUID_BYTES], correlation_uuid[CONVERT_UUID_BYTES];
    struct buf address = {0};
    if (p->flags & PROPERTY_REPLY_TO) {
        buf_span_bytes(&address, span_str(CONVERT_QUEUE_ADDRESS));
        percent_encode(&address, p->reply_to, PERCENT_UNRESERVED);
    }
    const enum amqp10_type time_type = p->timestamp <= CONVERT_SECONDS_MAX ? AMQP10_TIMESTAMP : AMQP10_NULL;
    const struct amqp10_value fields[AMQP10_PROPERTY_FIELDS] = {
        [AMQP10_MESSAGE_ID] =
            optional(p, PROPERTY_MESSAGE_ID, convert_read_id(p->message_id, AMQP10_STRING, message_uuid)),
        [AMQP10_USER_ID] = optional(p, PROPERTY_USER_ID, amqp10_bytes(AMQP10_BINARY, p->user_id)),
        [AMQP10_REPLY_TO] = optional(p, PROPERTY_REPLY_TO, amqp10_bytes(AMQP10_STRING, buf_span(&address))),
        [AMQP10_CORRELATION_ID] = optional(
            p, PROPERTY_CORRELATION_ID, convert_read_id(p->correlation_id, AMQP10_STRING, correlation_uuid)),
        [AMQP10_CONTENT_TYPE] =
            optional(p, PROPERTY_CONTENT_TYPE, amqp10_bytes(AMQP10_SYMBOL, p->content_type)),
        [AMQP10_CONTENT_ENCODING] =
            optional(p, PROPERTY_CONTENT_ENCODING, amqp10_bytes(AMQP10_SYMBOL, p->content_encoding)),
        [AMQP10_CREATION_TIME] =
            optional(p, PROPERTY_TIMESTAMP, amqp10_number(time_type, p->timestamp * MS_PER_S)),
        [AMQP10_GROUP_ID] = optional(p, PROPERTY_APP_ID, amqp10_bytes(AMQP10_STRING, p->app_id)),
    };
    amqp10_fields_put(to, AMQP10_PROPERTIES, fields, AMQP10_PROPERTY_FIELDS);
    buf_deinit(&address);
}

void convert_put_application_properties(struct buf *to, struct span headers)
{
    const size_t start = to->len;
    amqp10_put_descriptor(to, AMQP10_APPLICATION_PROPERTIES);
    const size_t at = amqp10_begin(to);
    uint32_t pairs = 0;
    struct table_reader entries = table_reader_of(headers);
    struct span key;
    struct table_value value;
    while (table_next(&entries, &key, &value)) {
        if (!span_starts_with(key, "x-") && !convert_is_nested(&value)) {
            amqp10_put(to, amqp10_bytes(AMQP10_STRING, key));
            convert_put_amqp10_value(to, &value);
            pairs++;
        }
    }
    amqp10_end(to, at, AMQP10_MAP, 2 * pairs);
    if (pairs == 0) {
        to->len = start;
    }
}

// A message of type "amqp-1.0" was converted from AMQP 1.0 before, and its body is a series of sections.
// Properties behind them would give the message a user-id that nobody has checked.
static bool has_encoded_body(const struct convert_message *m, const struct content_properties *p)
{
    if (!span_equal(p->type, span_str(CONVERT_ENCODED_TYPE))) {
        return false;
    }
    struct buf body = {0};
    buf_span_bytes(&body, m->body);
    buf_span_bytes(&body, m->body_more);
    struct amqp10_sections sections;
    const bool is_encoded = body.len > 0 && amqp10_sections_read(buf_span(&body), &sections) == RC_OK &&
                            sections.body.len == body.len && !sections.is_out_of_order;
    buf_deinit(&body);
    return is_encoded;
}

bool convert_to_amqp10(const struct convert_message *m, const struct content_properties *p,
                       struct span original, struct buf *head, struct span *filter_value)
{
    const struct packed_sections packed = packed_sections_of(p);
    put_header(head, p);
    put_annotations(head, m, p, original, &packed);
    if (packed.properties.len > 0) {
        buf_span_bytes(head, packed.properties);
    } else if (p->flags & ~(PROPERTY_HEADERS | PROPERTY_DELIVERY_MODE)) {
        put_properties(head, p);
    }
    if (packed.application_properties.len > 0) {
        buf_span_bytes(head, packed.application_properties);
    } else if (p->headers.len > 0) {
        convert_put_application_properties(head, p->headers);
    }
    if (!has_encoded_body(m, p)) {
        amqp10_put_descriptor(head, AMQP10_DATA);
        amqp10_put_length(head, AMQP10_BINARY, m->body.len + m->body_more.len);
    }
    return p->headers.len > 0 && table_find_string(p->headers, "x-stream-filter-value", filter_value);
}
