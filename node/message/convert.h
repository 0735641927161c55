// SPDX-License-Identifier: Apache-2.0
// Converts messages between AMQP 0-9-1 and the AMQP 1.0 format in which streams store them. The mapping is
// RabbitMQ's; docs/reference/conversion.md has it as a table.
//
// Every function is pure and may run on any thread.
#pragma once
#include "node/base/buf.h"

struct content_properties;

// The parts of a message that a conversion reads and writes. All spans are borrowed.
struct convert_message {
    struct span exchange, routing_key;
    struct span header;  // Raw AMQP 0-9-1 properties, except where message.h says otherwise.
    struct span body;
    struct span body_more;  // Continues `body`. Only convert_to_amqp10 uses it.
};

// Appends everything that precedes the body's bytes in the AMQP 1.0 message, so that the body need not be
// copied. `p` has its checked properties. Returns true, and sets `filter_value`, if the message has
// the header x-stream-filter-value. It gets the annotation CONVERT_ORIGINAL, unless its encoded value
// `original` is empty.
bool convert_to_amqp10(const struct convert_message *m, const struct content_properties *p,
                       struct span original, struct buf *head, struct span *filter_value);

// Holds the result of a conversion until the next one. It starts zeroed.
struct convert_buffers {
    struct buf header, body, table, sorted_table, texts, original;
    // Only the headers in so many bytes at the start of `table` may route. The others come from properties
    // that the sender's protocol does not route by, even if they are called CC or BCC.
    size_t routing_bytes;
};
void convert_buffers_deinit(struct convert_buffers *buffers);

// Converts the message at `offset` of a stream. It cannot fail: bytes that are not an AMQP 1.0 message become
// the body of a message without properties. The routing key is `stream` unless the message records another.
void convert_from_amqp10(struct span message, struct span stream, uint64_t offset,
                         struct convert_buffers *buffers, struct convert_message *out);
