// SPDX-License-Identifier: Apache-2.0
// The parts of rabbit_message.c. Each function returns false for a term of another shape.
#pragma once
#include "node/tools/import/message/rabbit_message.h"

// What a protocol's record holds. For a tagged encoding, b->own_header has the protocol's own header.
struct rabbit_content {
    uint8_t encoding;
    struct span properties;  // Raw and unchecked. Only AMQP 0-9-1 has them.
    struct span body;
};

// `annotations` is the map in which RabbitMQ keeps what it knows about the message.
MUST_USE bool form_amqp09_read(const struct term *data, struct rabbit_buffers *b, struct rabbit_content *out);
MUST_USE bool form_amqp10_read(const struct term *data, const struct term *annotations,
                               struct rabbit_buffers *b, struct rabbit_content *out);
MUST_USE bool form_mqtt_read(const struct term *data, const struct term *annotations,
                             struct rabbit_buffers *b, struct rabbit_content *out);

// Appends x-death to a field table.
MUST_USE bool deaths_put_header(const struct term *deaths, struct buf *to);
