// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/queues/amqp10_origin.h"
#include "node/base/crc32c.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "node/message/convert_values.h"
#include "node/message/message.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/frame.h"

enum { GROUP_SEQUENCE = AMQP10_PROPERTY_FIELDS, REPLY_TO_GROUP_ID, ALL_PROPERTY_FIELDS };
enum { DEPTH_MAX = 32 };  // A value that is nested more deeply is taken to fit a header.

static bool is_set(const struct amqp10_value *v)
{
    return v->type != AMQP10_NULL;
}

static bool is_long(const struct amqp10_value *v)
{
    return v->bytes.len > CONVERT_SHORT_STRING_MAX;
}

static bool is_compound(const struct amqp10_value *v)
{
    return v->type == AMQP10_LIST || v->type == AMQP10_MAP || v->type == AMQP10_ARRAY;
}

static bool has_milliseconds(const struct amqp10_value *v)
{
    // A timestamp of AMQP 0-9-1 that is given in nanoseconds by mistake overflows, to any value.
    const uint64_t plausible_ms = 1ULL << 48;
    return v->type == AMQP10_TIMESTAMP && v->number < plausible_ms && v->number % MS_PER_S != 0;
}

// Whether a header of AMQP 0-9-1 has no type for it. The keys of a table become symbols.
// NOLINTNEXTLINE(misc-no-recursion): DEPTH_MAX bounds it.
static bool exceeds_header(const struct amqp10_value *v, int depth)
{
    if (v->type == AMQP10_LIST || v->type == AMQP10_MAP) {
        struct amqp10_items items = amqp10_items_of(v);
        struct amqp10_value item;
        for (uint32_t i = 0; depth < DEPTH_MAX && amqp10_next(&items, &item); i++) {
            const bool is_key = v->type == AMQP10_MAP && i % 2 == 0 && item.type == AMQP10_SYMBOL;
            if (!is_key && exceeds_header(&item, depth + 1)) {
                return true;
            }
        }
        return false;
    }
    return v->type == AMQP10_UUID || v->type == AMQP10_SYMBOL || v->type == AMQP10_ULONG ||
           v->type == AMQP10_ARRAY || v->type == AMQP10_OTHER || has_milliseconds(v);
}

static bool is_one_of(struct span key, const char *const *prefixes)
{
    for (; *prefixes; prefixes++) {
        if (span_starts_with(key, *prefixes)) {
            return true;
        }
    }
    return false;
}

static bool has_own_annotation(const struct amqp10_value *annotations)
{
    // Brokers and their links write these for a message of any protocol.
    static const char *const of_brokers[] = {"x-opt-deaths",     "x-opt-rabbitmq-",  "x-opt-shovel",
                                             "x-acquired-count", "x-delivery-count", NULL};
    struct amqp10_items items = amqp10_items_of(annotations);
    for (struct amqp10_value key, value; amqp10_next(&items, &key) && amqp10_next(&items, &value);) {
        if (!is_one_of(key.bytes, of_brokers) && (is_long(&key) || exceeds_header(&value, 0))) {
            return true;
        }
    }
    return false;
}

static bool has_own_application_property(const struct amqp10_value *properties)
{
    struct amqp10_items items = amqp10_items_of(properties);
    for (struct amqp10_value key, value; amqp10_next(&items, &key) && amqp10_next(&items, &value);) {
        if (is_long(&key) || span_starts_with(key.bytes, "x-") || is_compound(&value) ||
            exceeds_header(&value, 0)) {
            return true;
        }
    }
    return false;
}

static bool has_own_property(const struct amqp10_value *f)
{
    for (int i = 0; i < ALL_PROPERTY_FIELDS; i++) {
        const bool has_counterpart = i != AMQP10_TO && i != AMQP10_SUBJECT &&
                                     i != AMQP10_ABSOLUTE_EXPIRY_TIME && i < AMQP10_PROPERTY_FIELDS;
        const bool may_be_long = i == AMQP10_REPLY_TO || f[i].type == AMQP10_BINARY;
        if (is_set(&f[i]) && (!has_counterpart || f[i].type == AMQP10_ULONG || has_milliseconds(&f[i]) ||
                              (is_long(&f[i]) && !may_be_long))) {
            return true;
        }
    }
    return f[AMQP10_MESSAGE_ID].type == AMQP10_BINARY;
}

static bool has_own_body(const struct amqp10_sections *s)
{
    // With this type, a body of AMQP 0-9-1 is passed on as the sections that it holds.
    if (span_equal(amqp10_find(&s->annotations, "x-basic-type").bytes, span_str(CONVERT_ENCODED_TYPE))) {
        return false;
    }
    const bool has_footer = s->data_count == 1 && s->data.ptr + s->data.len != s->body.ptr + s->body.len;
    return s->data_count != 1 || has_footer;
}

static enum origin origin_of(const struct amqp10_sections *delivered)
{
    struct amqp10_value fields[ALL_PROPERTY_FIELDS];
    amqp10_fields_read(&delivered->properties, fields, ALL_PROPERTY_FIELDS);
    if (has_own_body(delivered) || has_own_property(fields) || has_own_annotation(&delivered->annotations) ||
        has_own_application_property(&delivered->application_properties)) {
        return ORIGIN_AMQP10;
    }
    const struct amqp10_value *reply_to = &fields[AMQP10_REPLY_TO];
    if (fields[AMQP10_CORRELATION_ID].type == AMQP10_BINARY ||
        (is_set(reply_to) && !span_starts_with(reply_to->bytes, CONVERT_QUEUE_ADDRESS))) {
        return ORIGIN_AMQP10_OR_MQTT;
    }
    return ORIGIN_AMQP09;
}

static uint32_t crc_of_data(const struct amqp10_sections *s)
{
    if (s->data_count <= 1) {
        return crc32c(0, s->data.ptr, s->data.len);
    }
    struct buf joined = {0};
    amqp10_sections_join_data(s, &joined);
    const uint32_t crc = crc32c(0, joined.ptr, joined.len);
    buf_deinit(&joined);
    return crc;
}

struct origin_note origin_note_of(struct span delivered)
{
    struct amqp10_sections s;
    if (amqp10_sections_read(delivered, &s) != RC_OK) {
        return (struct origin_note){.origin = ORIGIN_AMQP09};
    }
    struct amqp10_value header[AMQP10_HEADER_FIELDS];
    amqp10_fields_read(&s.header, header, AMQP10_HEADER_FIELDS);
    // The header of these versions leaves out the deliveries that were merely given back.
    const uint64_t failures =
        max_u64(header[AMQP10_DELIVERY_COUNT].number, amqp10_find(&s.annotations, "x-delivery-count").number);
    const bool is_first = header[AMQP10_FIRST_ACQUIRER].number != 0;
    return (struct origin_note){.origin = origin_of(&s),
                                .is_first = is_first,
                                .has_ttl = is_set(&header[AMQP10_TTL]),
                                .failures = is_first ? 0 : (int64_t)min_u64(failures, INT64_MAX),
                                .data_crc = crc_of_data(&s),
                                .body_crc = crc32c(0, s.body.ptr, s.body.len)};
}

// From AMQP 1.0, a binary id becomes a header and an address stays in reply_to.
static bool is_mqtt(struct span amqp09_properties)
{
    struct content_properties p;
    struct table_value unused;
    if (content_properties_read(amqp09_properties, &p) != RC_OK || (p.flags & PROPERTY_REPLY_TO)) {
        return false;
    }
    return (p.flags & PROPERTY_CORRELATION_ID) || table_find(p.headers, "x-reply-to-topic", &unused);
}

bool origin_is_amqp10(enum origin origin, struct span amqp09_properties)
{
    return origin == ORIGIN_AMQP10 || (origin == ORIGIN_AMQP10_OR_MQTT && !is_mqtt(amqp09_properties));
}

// NOLINTNEXTLINE(misc-no-recursion): DEPTH_MAX bounds it.
static bool holds_decimal(struct table_reader entries, int depth)
{
    struct span key;
    for (struct table_value v; depth < DEPTH_MAX && table_next(&entries, &key, &v);) {
        if (v.type == TABLE_DECIMAL ||
            (v.type == TABLE_TABLE && holds_decimal(table_reader_of(v.bytes), depth + 1)) ||
            (v.type == TABLE_ARRAY && holds_decimal(array_reader_of(v.bytes), depth + 1))) {
            return true;
        }
    }
    return false;
}

bool origin_has_decimal(struct span amqp09_properties)
{
    struct content_properties p;
    return content_properties_read(amqp09_properties, &p) == RC_OK &&
           holds_decimal(table_reader_of(p.headers), 0);
}

// An id of another type has another form in AMQP 0-9-1.
static bool id_agrees(const struct amqp10_value *id, struct span amqp09_id)
{
    return id->type != AMQP10_STRING || is_long(id) || span_equal(id->bytes, amqp09_id);
}

// A table may have a key several times. Values of other types are not compared.
static bool header_agrees(struct span headers, struct span name, const struct amqp10_value *property)
{
    const bool is_integer = property->type >= AMQP10_UBYTE && property->type <= AMQP10_LONG;
    bool differs = false;
    struct table_reader entries = table_reader_of(headers);
    struct span key;
    for (struct table_value v; table_next(&entries, &key, &v);) {
        if (!span_equal(key, name)) {
            continue;
        }
        int64_t number;
        if (is_integer && table_value_integer(&v, &number)) {
            differs = (uint64_t)number != property->number;
        } else {
            differs = property->type == AMQP10_STRING && v.type == TABLE_STRING &&
                      !span_equal(v.bytes, property->bytes);
        }
        if (!differs) {
            return true;
        }
    }
    return !differs;
}

static bool route_agrees(const struct amqp10_sections *s, const char *key, struct span amqp09)
{
    const struct amqp10_value value = amqp10_find(&s->annotations, key);
    return id_agrees(&value, amqp09);
}

bool origin_forms_agree(struct span delivered, const struct load_record *amqp09)
{
    struct amqp10_sections s;
    struct content_properties p;
    if (amqp10_sections_read(delivered, &s) != RC_OK ||
        content_properties_read(amqp09->properties, &p) != RC_OK) {
        return true;
    }
    if (!route_agrees(&s, "x-exchange", amqp09->exchange) ||
        !route_agrees(&s, "x-routing-key", amqp09->routing_key)) {
        return false;
    }
    struct amqp10_items items = amqp10_items_of(&s.application_properties);
    for (struct amqp10_value key, value; amqp10_next(&items, &key) && amqp10_next(&items, &value);) {
        if (!header_agrees(p.headers, key.bytes, &value)) {
            return false;
        }
    }
    struct amqp10_value fields[AMQP10_PROPERTY_FIELDS];
    amqp10_fields_read(&s.properties, fields, AMQP10_PROPERTY_FIELDS);
    return id_agrees(&fields[AMQP10_MESSAGE_ID], p.message_id) &&
           id_agrees(&fields[AMQP10_CORRELATION_ID], p.correlation_id);
}

void origin_put_outline(struct buf *to, struct span delivered)
{
    struct amqp10_sections s;
    if (amqp10_sections_read(delivered, &s) == RC_OK) {
        buf_bytes(to, delivered.ptr, s.body.len > 0 ? (size_t)(s.body.ptr - delivered.ptr) : delivered.len);
    }
}

// It does not depend on their order. Keys that begin with "x-" become annotations, and are left out.
static uint64_t sum_of_header_keys(struct span headers)
{
    uint64_t sum = 0;
    struct table_reader entries = table_reader_of(headers);
    struct span key;
    int64_t unused;
    for (struct table_value v; table_next(&entries, &key, &v);) {
        if (!span_starts_with(key, "x-") && (v.type == TABLE_STRING || table_value_integer(&v, &unused))) {
            sum += crc32c(1, key.ptr, key.len);
        }
    }
    return sum;
}

static uint64_t sum_of_property_keys(const struct amqp10_value *properties)
{
    uint64_t sum = 0;
    struct amqp10_items items = amqp10_items_of(properties);
    for (struct amqp10_value key, v; amqp10_next(&items, &key) && amqp10_next(&items, &v);) {
        if (v.type == AMQP10_STRING || v.type == AMQP10_BINARY ||
            (v.type >= AMQP10_UBYTE && v.type <= AMQP10_LONG)) {
            sum += crc32c(1, key.bytes.ptr, key.bytes.len);
        }
    }
    return sum;
}

bool origin_forms_match(struct span delivered, const struct load_record *amqp09)
{
    struct amqp10_sections s;
    struct content_properties p;
    if (amqp10_sections_read(delivered, &s) != RC_OK ||
        content_properties_read(amqp09->properties, &p) != RC_OK) {
        return true;
    }
    struct amqp10_value fields[AMQP10_PROPERTY_FIELDS];
    amqp10_fields_read(&s.properties, fields, AMQP10_PROPERTY_FIELDS);
    return origin_forms_agree(delivered, amqp09) &&
           (is_set(&fields[AMQP10_MESSAGE_ID]) || p.message_id.len == 0) &&
           (is_set(&fields[AMQP10_CORRELATION_ID]) || p.correlation_id.len == 0) &&
           sum_of_header_keys(p.headers) == sum_of_property_keys(&s.application_properties);
}

bool origin_is_repeat(struct span delivered, const struct repeats *repeats)
{
    struct amqp10_sections s;
    if (!repeats->is_active || amqp10_sections_read(delivered, &s) != RC_OK) {
        return false;
    }
    struct buf data = {0};
    amqp10_sections_join_data(&s, &data);
    const bool is_repeat = (s.data_count > 0 && repeats_include(repeats, repeats_key(buf_span(&data)))) ||
                           repeats_include(repeats, repeats_key(s.body));
    buf_deinit(&data);
    return is_repeat;
}

static bool is_of_delivery(struct span key)
{
    return span_equal(key, span_str("x-exchange")) || span_equal(key, span_str("x-routing-key")) ||
           span_equal(key, span_str("x-acquired-count")) || span_equal(key, span_str("x-delivery-count"));
}

static void put_published_annotations(struct buf *to, const struct amqp10_value *annotations)
{
    const size_t start = to->len;
    amqp10_put_descriptor(to, AMQP10_MESSAGE_ANNOTATIONS);
    const size_t at = amqp10_begin(to);
    uint32_t count = 0;
    struct amqp10_items items = amqp10_items_of(annotations);
    for (;;) {
        struct amqp10_value key, value;
        const struct span encoded_key = amqp10_next_encoded(&items, &key);
        const struct span encoded_value = amqp10_next_encoded(&items, &value);
        if (encoded_value.len == 0) {
            break;
        }
        if (!is_of_delivery(key.bytes)) {
            buf_span_bytes(to, encoded_key);
            buf_span_bytes(to, encoded_value);
            count += 2;
        }
    }
    amqp10_end(to, at, AMQP10_MAP, count);
    to->len = count > 0 ? to->len : start;
}

static struct span route_in(const struct amqp10_value *annotations, const char *key)
{
    const struct amqp10_value value = amqp10_find(annotations, key);
    return value.type == AMQP10_STRING && !is_long(&value) ? value.bytes : span_str("");
}

struct load_record origin_as_published(struct span delivered, struct buf *storage)
{
    storage->len = 0;
    message_header_begin(storage, MESSAGE_AMQP10, span_of(NULL, 0));
    struct amqp10_sections s;
    if (amqp10_sections_read(delivered, &s) != RC_OK) {
        return (struct load_record){.properties = buf_span(storage), .body = delivered};
    }
    const size_t at = storage->len;
    struct amqp10_value header[AMQP10_FIRST_ACQUIRER];
    amqp10_fields_read(&s.header, header, AMQP10_FIRST_ACQUIRER);
    amqp10_fields_put(storage, AMQP10_HEADER, header, AMQP10_FIRST_ACQUIRER);
    put_published_annotations(storage, &s.annotations);
    buf_span_bytes(storage, s.bare);
    return (struct load_record){.exchange = route_in(&s.annotations, "x-exchange"),
                                .routing_key = route_in(&s.annotations, "x-routing-key"),
                                .properties = span_of(storage->ptr, at),
                                .body = span_of(storage->ptr + at, storage->len - at)};
}
