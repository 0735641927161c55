// SPDX-License-Identifier: Apache-2.0
#include "node/message/original.h"
#include "node/base/base64.h"
#include "node/message/convert_values.h"

// ---- the annotation ----

void original_put(struct buf *to, const struct original *original, enum message_stream_rules rules)
{
    struct buf bytes = {0};
    buf_u8(&bytes, original->encoding);
    buf_str32(&bytes, original->own_header);
    buf_u8(&bytes, original->has_body);
    buf_span_bytes(&bytes, original->has_body ? original->body : span_of(NULL, 0));
    if (rules == MESSAGE_STREAM_EXACT) {
        amqp10_put_length(to, AMQP10_STRING, BASE64_TEXT_BYTES(bytes.len) - 1);
        base64_encode(buf_span(&bytes), to);
    } else {
        amqp10_put(to, amqp10_bytes(AMQP10_BINARY, buf_span(&bytes)));
    }
    buf_deinit(&bytes);
}

bool original_read(const struct amqp10_value *value, struct buf *storage, struct original *out)
{
    storage->len = 0;
    const bool is_text = value->type == AMQP10_STRING;
    if (is_text ? !base64_decode(value->bytes, storage) : value->type != AMQP10_BINARY) {
        return false;
    }
    struct reader r = reader_of(is_text ? buf_span(storage) : value->bytes);
    out->encoding = reader_u8(&r);
    out->own_header = reader_str32(&r);
    out->has_body = reader_u8(&r);
    out->body = reader_span(&r, reader_left(&r));
    return !r.is_bad;
}

bool original_read_properties(const struct amqp10_value *value, struct buf *storage,
                              struct content_properties *out)
{
    struct original original;
    return value->type == AMQP10_STRING && original_read(value, storage, &original) &&
           original.encoding == MESSAGE_AMQP09 && message_properties_parse(original.own_header, out) == RC_OK;
}

// ---- what the conversion changes ----

static bool is_exact_value(const struct table_value *v, uint32_t depth)
{
    if (!convert_is_nested(v)) {
        return v->type != TABLE_DECIMAL && v->type != TABLE_BINARY &&
               (v->type != TABLE_TIMESTAMP || v->u <= CONVERT_SECONDS_MAX);
    }
    struct table_reader items =
        v->type == TABLE_TABLE ? table_reader_of(v->bytes) : array_reader_of(v->bytes);
    bool is_exact = depth < CONVERT_DEPTH_MAX;
    struct span key;
    for (struct table_value item; is_exact && table_next(&items, &key, &item);) {
        is_exact = is_exact_value(&item, depth + 1);
    }
    return is_exact;
}

// The broker's own x-death comes back as it was. One that a client has written may not.
static bool are_exact_deaths(const struct table_value *deaths)
{
    struct buf there = {0}, back = {0}, before = {0};
    struct amqp10_value key, value;
    if (convert_put_amqp10_deaths(&there, deaths)) {
        struct reader r = reader_of(buf_span(&there));
        if (amqp10_read(&r, &key) && amqp10_read(&r, &value)) {
            convert_put_table_deaths(&back, &value);
        }
    }
    table_put(&before, span_str("x-death"), deaths);
    const bool is_exact = span_equal(buf_span(&before), buf_span(&back));
    buf_deinit(&there);
    buf_deinit(&back);
    buf_deinit(&before);
    return is_exact;
}

// Annotations of these names mean something else to the conversion.
static bool has_own_meaning(struct span key)
{
    static const char *const names[] = {
        "x-exchange",  "x-routing-key", "x-cc", "x-opt-deaths", "x-opt-rabbitmq-received-time",
        CONVERT_NESTED};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (span_equal(key, span_str(names[i]))) {
            return true;
        }
    }
    return span_starts_with(key, "x-basic-") || span_starts_with(key, "x-amqp-1.0-");
}

static bool is_exact_header(struct span key, const struct table_value *value)
{
    if (!span_starts_with(key, "x-")) {
        return !convert_lacks_place(key, value) && is_exact_value(value, 0);
    }
    return span_equal(key, span_str("x-death")) ? are_exact_deaths(value)
                                                : !has_own_meaning(key) && is_exact_value(value, 0);
}

// A uuid comes back in lower case.
static bool is_exact_id(struct span id)
{
    uint8_t uuid[CONVERT_UUID_BYTES];
    if (convert_read_id(id, AMQP10_STRING, uuid).type != AMQP10_UUID) {
        return true;
    }
    for (size_t i = 0; i < id.len; i++) {
        if (id.ptr[i] >= 'A' && id.ptr[i] <= 'F') {
            return false;
        }
    }
    return true;
}

static bool is_exact_expiration(struct span text)
{
    return convert_parse_uint(text).type == AMQP10_UINT && (text.len == 1 || text.ptr[0] != '0');
}

static bool are_exact_headers(struct span table)
{
    struct table_reader headers = table_reader_of(table);
    struct span key;
    for (struct table_value value; table_next(&headers, &key, &value);) {
        if (!is_exact_header(key, &value)) {
            return false;
        }
    }
    return true;
}

bool original_is_needed(const struct content_properties *p)
{
    return (p->flags & PROPERTY_CLUSTER_ID) || p->timestamp > CONVERT_SECONDS_MAX ||
           ((p->flags & PROPERTY_DELIVERY_MODE) && p->delivery_mode != 1 && p->delivery_mode != 2) ||
           ((p->flags & PROPERTY_EXPIRATION) && !is_exact_expiration(p->expiration)) ||
           ((p->flags & PROPERTY_MESSAGE_ID) && !is_exact_id(p->message_id)) ||
           ((p->flags & PROPERTY_CORRELATION_ID) && !is_exact_id(p->correlation_id)) ||
           ((p->flags & PROPERTY_USER_ID) && !convert_is_text(p->user_id)) ||
           (p->headers.len > 0 && !are_exact_headers(p->headers));
}
