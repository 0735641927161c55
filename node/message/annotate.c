// SPDX-License-Identifier: Apache-2.0
#include "node/message/annotate.h"
#include "node/message/convert_values.h"
#include "node/message/delivery_time.h"
#include "node/message/header.h"
#include "proto/amqp10/frame.h"
#include "proto/amqp10/sections.h"

static bool next_entry(struct reader *r, struct span *key, struct span *value)
{
    if (reader_left(r) == 0) {
        return false;
    }
    *key = reader_str8(r);
    *value = reader_str16(r);
    return !r->is_bad;
}

static bool has_key(struct span entries, struct span wanted)
{
    struct reader r = reader_of(entries);
    for (struct span key, value; next_entry(&r, &key, &value);) {
        if (span_equal(key, wanted)) {
            return true;
        }
    }
    return false;
}

bool annotate_is_valid(struct span entries)
{
    struct reader r = reader_of(entries);
    uint32_t count = 0;
    size_t before = 0;
    for (struct span key, value; next_entry(&r, &key, &value); before = entries.len - reader_left(&r)) {
        if (++count > ANNOTATE_KEYS_MAX || has_key(span_of(entries.ptr, before), key)) {
            return false;
        }
    }
    return !r.is_bad && entries.len <= ANNOTATE_BYTES_MAX;
}

void annotate_merge(struct buf *to, struct span newer, struct span older)
{
    const size_t start = to->len;
    uint32_t count = 0;
    struct span key, value;
    for (struct reader r = reader_of(newer); next_entry(&r, &key, &value);) {
        count++;
    }
    buf_span_bytes(to, newer);
    for (struct reader r = reader_of(older); count < ANNOTATE_KEYS_MAX && next_entry(&r, &key, &value);) {
        const size_t bytes = sizeof(uint8_t) + key.len + sizeof(uint16_t) + value.len;
        if (!has_key(newer, key) && to->len - start + bytes <= ANNOTATE_BYTES_MAX) {
            buf_str8(to, key);
            buf_str16(to, value);
            count++;
        }
    }
}

static bool decode(struct span encoded, struct amqp10_value *out)
{
    struct reader r = reader_of(encoded);
    return amqp10_read(&r, out) && reader_left(&r) == 0;
}

bool annotate_find_string(struct span entries, const char *key, struct span *out)
{
    struct reader r = reader_of(entries);
    struct amqp10_value value;
    for (struct span name, encoded; next_entry(&r, &name, &encoded);) {
        if (span_equal(name, span_str(key)) && decode(encoded, &value) && value.type == AMQP10_STRING) {
            *out = value.bytes;
            return true;
        }
    }
    return false;
}

void annotate_put_without_delay(struct buf *to, struct span entries, int64_t now_ms)
{
    struct reader r = reader_of(entries);
    struct amqp10_value time;
    for (struct span key, encoded; next_entry(&r, &key, &encoded);) {
        const bool is_time = span_equal(key, span_str(MESSAGE_DELIVERY_TIME)) && decode(encoded, &time);
        if (!is_time || (int64_t)time.number <= now_ms) {
            buf_str8(to, key);
            buf_str16(to, encoded);
        }
    }
}

static void put_header(struct buf *to, struct span header, struct span entries, size_t bytes_max)
{
    struct buf joined = {0}, sorted = {0};
    struct reader r = reader_of(entries);
    struct span key, encoded;
    for (struct amqp10_value value; next_entry(&r, &key, &encoded);) {
        if (decode(encoded, &value)) {
            convert_put_table_entry(&joined, key, &value);
        }
    }
    struct table_reader old = table_reader_of(message_headers_of(header));
    for (struct table_value value; table_next(&old, &key, &value);) {
        if (!has_key(entries, key)) {
            table_put(&joined, key, &value);
        }
    }
    table_put_sorted(&sorted, buf_span(&joined), NULL, 0);
    message_put_with_headers(to, header, buf_span(&sorted));
    if (bytes_max > 0 && header_properties(buf_span(to)).len > bytes_max) {
        to->len = 0;
        buf_span_bytes(to, header);
    }
    buf_deinit(&joined);
    buf_deinit(&sorted);
}

static void put_annotations(struct buf *to, const struct amqp10_value *old, struct span entries)
{
    amqp10_put_descriptor(to, AMQP10_MESSAGE_ANNOTATIONS);
    const size_t at = amqp10_begin(to);
    uint32_t pairs = 0;
    struct amqp10_value decoded_key, decoded;
    struct span key, value;
    struct amqp10_items items = amqp10_items_of(old);
    while ((key = amqp10_next_encoded(&items, &decoded_key)).len > 0 &&
           (value = amqp10_next_encoded(&items, &decoded)).len > 0) {
        if (!has_key(entries, decoded_key.bytes)) {
            buf_span_bytes(to, key);
            buf_span_bytes(to, value);
            pairs++;
        }
    }
    for (struct reader r = reader_of(entries); next_entry(&r, &key, &value);) {
        if (decode(value, &decoded)) {
            amqp10_put(to, amqp10_bytes(AMQP10_SYMBOL, key));
            buf_span_bytes(to, value);
            pairs++;
        }
    }
    amqp10_end(to, at, AMQP10_MAP, 2 * pairs);
}

void annotate_message(struct span *header, struct span *body, struct span entries, size_t header_bytes_max,
                      struct buf *storage)
{
    storage->len = 0;
    put_header(storage, *header, entries, header_bytes_max);
    const size_t header_len = storage->len;
    struct amqp10_sections sections;
    if (message_encoding_of(*header) == MESSAGE_AMQP10 && amqp10_sections_read(*body, &sections) == RC_OK) {
        if (sections.header.type == AMQP10_LIST) {
            amqp10_put_descriptor(storage, AMQP10_HEADER);
            const size_t at = amqp10_begin(storage);
            buf_span_bytes(storage, sections.header.bytes);
            amqp10_end(storage, at, AMQP10_LIST, sections.header.count);
        }
        put_annotations(storage, &sections.annotations, entries);
        buf_span_bytes(storage, sections.bare);
        *body = span_of(storage->ptr + header_len, storage->len - header_len);
    }
    *header = span_of(storage->ptr, header_len);
}
