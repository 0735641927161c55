// SPDX-License-Identifier: Apache-2.0
// AMQP 1.0 to AMQP 0-9-1. Stream publishers may send any bytes, so nothing here trusts a type or a length:
// a field that does not fit its AMQP 0-9-1 property is left out.
#include "node/message/convert.h"
#include "node/message/convert_values.h"
#include "node/message/message_amqp10.h"
#include "node/message/original.h"
#include "proto/amqp09/content.h"
#include "proto/amqp10/sections.h"
#include <inttypes.h>

enum {
    TRANSIENT = 1,
    PERSISTENT = 2,
    TEXTS_BYTES = 512,  // Enough for two ids, an expiration and a reply-to.
};

// One conversion. Headers are collected in order of precedence, because the first of equal keys wins.
struct conversion {
    struct content_properties properties;
    struct buf *table;
    struct buf *texts;  // Properties that had to be rewritten. It never grows, so spans into it stay valid.
    struct convert_message *out;
    struct amqp10_value original, nested;  // The annotations CONVERT_ORIGINAL and CONVERT_NESTED, or null.
};

static bool is_short_text(const struct amqp10_value *v)
{
    return (v->type == AMQP10_STRING || v->type == AMQP10_SYMBOL) && v->bytes.len <= CONVERT_SHORT_STRING_MAX;
}

static void set_text(struct conversion *c, uint16_t flag, struct span *property, const struct amqp10_value *v)
{
    if (is_short_text(v)) {
        c->properties.flags |= flag;
        *property = v->bytes;
    }
}

static void set_octet(struct conversion *c, uint16_t flag, uint8_t *property, const struct amqp10_value *v)
{
    if (v->type == AMQP10_UBYTE) {
        c->properties.flags |= flag;
        *property = (uint8_t)v->number;
    }
}

// Sets a property to what was appended to `texts` from position `at` on.
static void set_written(struct conversion *c, uint16_t flag, struct span *property, size_t at)
{
    assert(c->texts->len <= TEXTS_BYTES);
    c->properties.flags |= flag;
    *property = span_of(c->texts->ptr + at, c->texts->len - at);
}

static void take_annotation(struct conversion *c, struct span key, const struct amqp10_value *v)
{
    struct content_properties *p = &c->properties;
    if (span_equal(key, span_str("x-routing-key"))) {
        c->out->routing_key = is_short_text(v) ? v->bytes : c->out->routing_key;
    } else if (span_equal(key, span_str("x-exchange"))) {
        c->out->exchange = is_short_text(v) ? v->bytes : c->out->exchange;
    } else if (span_equal(key, span_str("x-basic-type"))) {
        set_text(c, PROPERTY_TYPE, &p->type, v);
    } else if (span_equal(key, span_str("x-basic-expiration"))) {
        set_text(c, PROPERTY_EXPIRATION, &p->expiration, v);
    } else if (span_equal(key, span_str("x-basic-priority"))) {
        set_octet(c, PROPERTY_PRIORITY, &p->priority, v);
    } else if (span_equal(key, span_str("x-basic-delivery-mode"))) {
        set_octet(c, PROPERTY_DELIVERY_MODE, &p->delivery_mode, v);
    } else if (span_equal(key, span_str("x-cc"))) {
        convert_put_table_entry(c->table, span_str("CC"), v);
    } else if (span_equal(key, span_str("x-opt-rabbitmq-received-time")) && v->type == AMQP10_TIMESTAMP) {
        table_put_i64(c->table, "timestamp_in_ms", (int64_t)v->number);
    } else if (span_equal(key, span_str("x-opt-deaths"))) {
        convert_put_table_deaths(c->table, v);
    } else if (span_equal(key, span_str(CONVERT_ORIGINAL))) {
        c->original = *v;
    } else if (span_equal(key, span_str(CONVERT_NESTED)) && v->type == AMQP10_MAP) {
        c->nested = *v;
    } else if (span_starts_with(key, "x-") && !span_starts_with(key, "x-basic-") &&
               !span_equal(key, span_str("x-death"))) {
        convert_put_table_entry(c->table, key, v);
    }
}

static void take_application_property(struct conversion *c, struct span key, const struct amqp10_value *v)
{
    convert_put_table_entry(c->table, key, v);
}

// Before 3.13, RabbitMQ's streams kept two properties here. Imported streams still have them.
static void take_stream_property(struct conversion *c, struct span key, const struct amqp10_value *v)
{
    struct content_properties *p = &c->properties;
    if (span_equal(key, span_str("x-basic-type")) && is_short_text(v) && !(p->flags & PROPERTY_TYPE)) {
        set_text(c, PROPERTY_TYPE, &p->type, v);
    } else if (span_equal(key, span_str("x-basic-app-id")) && is_short_text(v) &&
               !(p->flags & PROPERTY_APP_ID)) {
        set_text(c, PROPERTY_APP_ID, &p->app_id, v);
    } else {
        take_application_property(c, key, v);
    }
}

// A name that begins with "x-" belongs among the annotations, where the broker's own are guarded. So do
// further routing keys, which are checked against the publisher's permissions only as x-cc.
static void take_nested_header(struct conversion *c, struct span key, const struct amqp10_value *v)
{
    if (!span_starts_with(key, "x-") && !span_equal(key, span_str("CC")) &&
        !span_equal(key, span_str("BCC"))) {
        take_application_property(c, key, v);
    }
}

static void take_map(struct conversion *c, const struct amqp10_value *map,
                     void (*take)(struct conversion *c, struct span key, const struct amqp10_value *v))
{
    if (map->count == 0) {
        return;
    }
    struct amqp10_items items = amqp10_items_of(map);
    struct amqp10_value key, value;
    while (amqp10_next(&items, &key) && amqp10_next(&items, &value)) {
        if (is_short_text(&key)) {
            take(c, key.bytes, &value);
        }
    }
}

static void take_header(struct conversion *c, const struct amqp10_value *header)
{
    struct content_properties *p = &c->properties;
    struct amqp10_value fields[AMQP10_TTL + 1];
    amqp10_fields_read(header, fields, AMQP10_TTL + 1);
    if (fields[AMQP10_DURABLE].type == AMQP10_BOOL) {
        p->flags |= PROPERTY_DELIVERY_MODE;
        p->delivery_mode = fields[AMQP10_DURABLE].number ? PERSISTENT : TRANSIENT;
    }
    set_octet(c, PROPERTY_PRIORITY, &p->priority, &fields[AMQP10_PRIORITY]);
    if (fields[AMQP10_TTL].type == AMQP10_UINT) {
        const size_t at = c->texts->len;
        buf_printf(c->texts, "%" PRIu64, fields[AMQP10_TTL].number);
        set_written(c, PROPERTY_EXPIRATION, &p->expiration, at);
    }
}

// An id that is binary, or too long for a property, becomes the header `header_key`.
static void take_id(struct conversion *c, uint16_t flag, struct span *property, const char *header_key,
                    const struct amqp10_value *id)
{
    const size_t at = c->texts->len;
    if (is_short_text(id)) {
        set_text(c, flag, property, id);
    } else if (id->type == AMQP10_ULONG) {
        buf_printf(c->texts, "%" PRIu64, id->number);
        set_written(c, flag, property, at);
    } else if (id->type == AMQP10_UUID) {
        convert_put_uuid_urn(c->texts, id->bytes);
        set_written(c, flag, property, at);
    } else if (id->type == AMQP10_BINARY || id->type == AMQP10_STRING) {
        const enum table_type type = id->type == AMQP10_BINARY ? TABLE_BINARY : TABLE_STRING;
        table_put(c->table, span_str(header_key), &(struct table_value){.type = type, .bytes = id->bytes});
    }
}

// The address of a queue becomes the queue's name. Any other address is passed on.
static void take_reply_to(struct conversion *c, const struct amqp10_value *address)
{
    if (address->type != AMQP10_STRING || !span_starts_with(address->bytes, CONVERT_QUEUE_ADDRESS)) {
        set_text(c, PROPERTY_REPLY_TO, &c->properties.reply_to, address);
        return;
    }
    const size_t at = c->texts->len;
    struct reader r = reader_of(address->bytes);
    reader_take(&r, strlen(CONVERT_QUEUE_ADDRESS));
    if (convert_read_address_part(&r, c->texts) && reader_left(&r) == 0) {
        set_written(c, PROPERTY_REPLY_TO, &c->properties.reply_to, at);
    }
}

static void take_properties(struct conversion *c, const struct amqp10_value *properties)
{
    struct content_properties *p = &c->properties;
    struct amqp10_value fields[AMQP10_PROPERTY_FIELDS];
    amqp10_fields_read(properties, fields, AMQP10_PROPERTY_FIELDS);
    take_id(c, PROPERTY_CORRELATION_ID, &p->correlation_id, "x-correlation-id",
            &fields[AMQP10_CORRELATION_ID]);
    take_id(c, PROPERTY_MESSAGE_ID, &p->message_id, "x-message-id", &fields[AMQP10_MESSAGE_ID]);
    take_reply_to(c, &fields[AMQP10_REPLY_TO]);
    struct amqp10_value *user = &fields[AMQP10_USER_ID];
    if (user->type == AMQP10_BINARY && convert_is_text(user->bytes)) {
        user->type = AMQP10_STRING;
    }
    set_text(c, PROPERTY_USER_ID, &p->user_id, user);
    set_text(c, PROPERTY_CONTENT_TYPE, &p->content_type, &fields[AMQP10_CONTENT_TYPE]);
    set_text(c, PROPERTY_CONTENT_ENCODING, &p->content_encoding, &fields[AMQP10_CONTENT_ENCODING]);
    set_text(c, PROPERTY_APP_ID, &p->app_id, &fields[AMQP10_GROUP_ID]);
    if (fields[AMQP10_CREATION_TIME].type == AMQP10_TIMESTAMP) {
        p->flags |= PROPERTY_TIMESTAMP;
        p->timestamp = (uint64_t)((int64_t)fields[AMQP10_CREATION_TIME].number / MS_PER_S);
    }
}

static struct span take_body(struct conversion *c, const struct amqp10_sections *sections, struct buf *joined)
{
    if (sections->data_count > 1) {
        amqp10_sections_join_data(sections, joined);
        return buf_span(joined);
    }
    if (sections->data_count == 0 && sections->body.len > 0) {
        c->properties.flags |= PROPERTY_TYPE;
        c->properties.type = span_str(CONVERT_ENCODED_TYPE);
        return sections->body;
    }
    return sections->data;
}

// Replaces what has been converted, except for the first `offset_bytes` of the headers.
static void take_original(struct conversion *c, size_t offset_bytes, struct buf *storage)
{
    struct content_properties p;
    if (original_read_properties(&c->original, storage, &p)) {
        c->table->len = offset_bytes;
        buf_span_bytes(c->table, p.headers);
        p.delivery_mode = p.flags & PROPERTY_DELIVERY_MODE ? p.delivery_mode : TRANSIENT;
        p.flags |= PROPERTY_DELIVERY_MODE;
        c->properties = p;
    }
}

// `offset` is NULL unless the message comes from a stream.
static void convert_message(struct span message, struct span stream, const uint64_t *offset,
                            struct convert_buffers *buffers, struct convert_message *out)
{
    buffers->header.len = buffers->body.len = buffers->table.len = buffers->texts.len = 0;
    buf_reserve(&buffers->texts, 2 * TEXTS_BYTES);
    *out = (struct convert_message){.routing_key = stream, .body = message};
    struct conversion c = {.table = &buffers->table, .texts = &buffers->texts, .out = out};
    if (offset) {
        table_put_i64(c.table, "x-stream-offset", (int64_t)*offset);
    }
    const size_t offset_bytes = c.table->len;

    struct amqp10_sections sections;
    if (amqp10_sections_read(message, &sections) == RC_OK) {
        take_map(&c, &sections.annotations, take_annotation);
        buffers->routing_bytes = c.table->len;
        if (sections.header.type != AMQP10_NULL) {
            take_header(&c, &sections.header);
        }
        if (sections.properties.type != AMQP10_NULL) {
            take_properties(&c, &sections.properties);
        }
        take_map(&c, &sections.application_properties,
                 offset ? take_stream_property : take_application_property);
        take_map(&c, &c.nested, take_nested_header);
        out->body = take_body(&c, &sections, &buffers->body);
    }
    if (offset) {
        take_original(&c, offset_bytes, &buffers->original);
    }

    if (!offset && c.properties.delivery_mode == TRANSIENT) {  // RabbitMQ shows it only from a stream.
        c.properties.flags &= (uint16_t)~PROPERTY_DELIVERY_MODE;
    }
    c.properties.flags |= c.table->len > 0 ? PROPERTY_HEADERS : 0;
    c.properties.headers = buf_span(c.table);
    if (c.table->len > offset_bytes) {
        buffers->sorted_table.len = 0;
        table_put_sorted(&buffers->sorted_table, buf_span(c.table), NULL, 0);
        c.properties.headers = buf_span(&buffers->sorted_table);
    }
    content_properties_put(&buffers->header, &c.properties);
    out->header = buf_span(&buffers->header);
}

void convert_from_amqp10(struct span message, struct span stream, uint64_t offset,
                         struct convert_buffers *buffers, struct convert_message *out)
{
    convert_message(message, stream, &offset, buffers, out);
}

// The body is the whole encoded message. If it was read from a stream, the own header is its offset (u64) and
// the routing key is the stream's name. Otherwise the own header is empty.
static void convert(const struct convert_message *in, struct convert_buffers *buffers,
                    struct convert_message *out)
{
    if (in->header.len != sizeof(uint64_t)) {
        convert_message(in->body, in->routing_key, NULL, buffers, out);
        out->exchange = in->exchange;
        out->routing_key = in->routing_key;
        return;
    }
    struct reader own = reader_of(in->header);
    convert_from_amqp10(in->body, in->routing_key, reader_u64(&own), buffers, out);
}

const struct message_encoding amqp10_encoding = {.tag = MESSAGE_AMQP10, .convert = convert};

void message_replace_reply_to(struct span header, struct span reply_to, struct buf *to)
{
    assert(message_encoding_of(header) == MESSAGE_AMQP10);
    struct content_properties properties;
    message_properties_of(header, &properties);
    if (properties.flags & PROPERTY_REPLY_TO) {
        assert(reply_to.len < properties.reply_to.len);
        properties.reply_to = reply_to;
    }
    message_header_begin(to, MESSAGE_AMQP10, message_own_header(header));
    content_properties_put(to, &properties);
}

bool message_find_amqp10_value(struct span header, struct span body, struct span *content)
{
    struct content_properties properties;
    message_properties_of(header, &properties);
    struct amqp10_sections sections;
    if (!span_equal(properties.type, span_str(CONVERT_ENCODED_TYPE)) ||
        amqp10_sections_read(body, &sections) != RC_OK || sections.data_count > 0 ||
        sections.is_out_of_order) {
        return false;
    }
    struct reader r = reader_of(sections.body);
    struct amqp10_value descriptor, value;
    if (!amqp10_read_descriptor(&r, &descriptor) || !amqp10_read(&r, &value)) {
        return false;
    }
    if (value.type != AMQP10_STRING && value.type != AMQP10_SYMBOL && value.type != AMQP10_BINARY) {
        return false;
    }
    *content = value.bytes;
    return true;
}

void convert_buffers_deinit(struct convert_buffers *buffers)
{
    buf_deinit(&buffers->header);
    buf_deinit(&buffers->body);
    buf_deinit(&buffers->table);
    buf_deinit(&buffers->sorted_table);
    buf_deinit(&buffers->texts);
    buf_deinit(&buffers->original);
}

struct span message_amqp10_group_id(struct span header, struct span body)
{
    struct amqp10_sections sections;
    if (message_encoding_of(header) != MESSAGE_AMQP10 || amqp10_sections_read(body, &sections) != RC_OK) {
        return (struct span){0};
    }
    struct amqp10_value fields[AMQP10_PROPERTY_FIELDS];
    amqp10_fields_read(&sections.properties, fields, AMQP10_PROPERTY_FIELDS);
    return fields[AMQP10_GROUP_ID].type == AMQP10_STRING ? fields[AMQP10_GROUP_ID].bytes : (struct span){0};
}
