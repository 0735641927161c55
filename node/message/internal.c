// SPDX-License-Identifier: Apache-2.0
// The names that only the broker may write, and their removal (internal.h).
//
// A publisher may write most of what the broker writes, such as x-death, because shovels and retry libraries
// publish what they have received. The broker keeps its own record of those. A consumer may write none of
// them, because the message is somebody else's.
#include "node/message/internal.h"
#include "node/message/original.h"
#include "proto/amqp09/table.h"
#include "proto/amqp10/frame.h"
#include "proto/amqp10/sections.h"

#define INTERNAL_PREFIX "x-opt-warren-"

// A name that ends with a hyphen stands for all that begin so.
// clang-format off
static const char *const closed_to_consumers[] = {
    INTERNAL_PREFIX,
    // The route, and where the message lies in a stream.
    "x-exchange", "x-routing-key", "x-cc", "x-stream-offset",
    // Deaths and deliveries.
    "x-death", "x-opt-deaths", "x-first-death-", "x-last-death-", "x-acquired-count", "x-delivery-count",
    // Properties that another protocol has no field for.
    "x-basic-", "x-message-id", "x-correlation-id", "x-reply-to-topic", "x-mqtt-topic",
    "x-opt-nested-headers",
    // Interceptors.
    "x-routed-by", "x-opt-rabbitmq-received-time", "x-opt-mqtt-client-id",
    // Links.
    "x-received-from", "x-original-exchange", "x-original-routing-key", "x-original-cc", "x-shovelled",
    "x-shovelled-timestamp", "x-opt-shovel-", "x-opt-shovelled-"};
// clang-format on

static bool is_internal(struct span key)
{
    return span_starts_with(key, INTERNAL_PREFIX);
}

// Nearly every message fails this test, which is quicker than parsing.
static bool may_have_internal(struct span bytes)
{
    const size_t len = sizeof(INTERNAL_PREFIX) - 1;
    return bytes.len >= len && memmem(bytes.ptr, bytes.len, INTERNAL_PREFIX, len) != NULL;
}

static bool is_closed_to_consumers(struct span key)
{
    for (size_t i = 0; i < sizeof(closed_to_consumers) / sizeof(closed_to_consumers[0]); i++) {
        const char *name = closed_to_consumers[i];
        const bool is_prefix = name[strlen(name) - 1] == '-';
        if (is_prefix ? span_starts_with(key, name) : span_equal(key, span_str(name))) {
            return true;
        }
    }
    return false;
}

// Each of these appends what is left of its input, and returns whether it has removed anything.

static bool filter_headers(struct span table, struct buf *to)
{
    bool has_removed = false;
    struct table_reader entries = table_reader_of(table);
    struct table_value value;
    for (struct span key; table_next(&entries, &key, &value);) {
        if (is_internal(key)) {
            has_removed = true;
        } else {
            table_put(to, key, &value);
        }
    }
    return has_removed;
}

static bool filter_outcome(struct span entries, struct buf *to)
{
    bool has_removed = false;
    for (struct reader r = reader_of(entries); reader_left(&r) > 0 && !r.is_bad;) {
        const struct span key = reader_str8(&r), value = reader_str16(&r);
        if (is_closed_to_consumers(key)) {
            has_removed = true;
        } else {
            buf_str8(to, key);
            buf_str16(to, value);
        }
    }
    return has_removed;
}

static bool filter_annotations(const struct amqp10_value *map, struct buf *to)
{
    bool has_removed = false;
    amqp10_put_descriptor(to, AMQP10_MESSAGE_ANNOTATIONS);
    const size_t at = amqp10_begin(to);
    uint32_t pairs = 0;
    struct amqp10_items items = amqp10_items_of(map);
    struct amqp10_value key, value;
    struct span encoded_key, encoded_value;
    while ((encoded_key = amqp10_next_encoded(&items, &key)).len > 0 &&
           (encoded_value = amqp10_next_encoded(&items, &value)).len > 0) {
        if (is_internal(key.bytes)) {
            has_removed = true;
        } else {
            buf_span_bytes(to, encoded_key);
            buf_span_bytes(to, encoded_value);
            pairs++;
        }
    }
    amqp10_end(to, at, AMQP10_MAP, 2 * pairs);
    return has_removed;
}

// Of repeated annotation sections only the last one is ever read, so only that one is looked at.
static bool find_suspect_annotations(struct span message, struct amqp10_value *annotations)
{
    struct amqp10_sections sections;
    if (!amqp10_sections_may_have_annotations(message) || amqp10_sections_read(message, &sections) != RC_OK ||
        !may_have_internal(sections.annotations.bytes)) {
        return false;
    }
    *annotations = sections.annotations;
    return true;
}

static bool filter_amqp10(struct span message, struct buf *to)
{
    struct amqp10_value annotations, descriptor, value;
    if (!find_suspect_annotations(message, &annotations)) {
        buf_span_bytes(to, message);
        return false;
    }
    bool has_removed = false;
    struct reader r = reader_of(message), start = r;
    while (reader_left(&r) > 0 && amqp10_read_descriptor(&r, &descriptor) && amqp10_read(&r, &value)) {
        const struct span section = reader_span(&start, reader_left(&start) - reader_left(&r));
        if (value.type == AMQP10_MAP && value.bytes.ptr == annotations.bytes.ptr) {
            has_removed = filter_annotations(&value, to);
        } else {
            buf_span_bytes(to, section);
        }
    }
    return has_removed;
}

static bool filter_sub_batch(struct span messages, struct buf *to)
{
    bool has_removed = false;
    struct buf one = {0};
    for (struct reader r = reader_of(messages); reader_left(&r) > 0 && !r.is_bad;) {
        const struct span message = reader_str32be(&r);
        one.len = 0;
        const bool is_changed = filter_amqp10(message, &one);
        const struct span kept = is_changed ? buf_span(&one) : message;
        buf_u32be(to, (uint32_t)kept.len);
        buf_span_bytes(to, kept);
        has_removed |= is_changed;
    }
    buf_deinit(&one);
    return has_removed;
}

bool message_remove_internal(enum message_part part, struct span *bytes, struct buf *storage)
{
    struct amqp10_value annotations;
    bool has_removed = false;
    storage->len = 0;
    switch (part) {
    case MESSAGE_PART_HEADERS:
        has_removed = may_have_internal(*bytes) && filter_headers(*bytes, storage);
        break;
    case MESSAGE_PART_AMQP10:
        has_removed = find_suspect_annotations(*bytes, &annotations) && filter_amqp10(*bytes, storage);
        break;
    case MESSAGE_PART_STREAM_ENTRY:
        has_removed = find_suspect_annotations(*bytes, &annotations) && !original_is_proved(*bytes) &&
                      filter_amqp10(*bytes, storage);
        break;
    case MESSAGE_PART_SUB_BATCH:
        has_removed = may_have_internal(*bytes) && filter_sub_batch(*bytes, storage);
        break;
    case MESSAGE_PART_OUTCOME:
        has_removed = filter_outcome(*bytes, storage);
        break;
    }
    if (has_removed) {
        *bytes = buf_span(storage);
    }
    return has_removed;
}
