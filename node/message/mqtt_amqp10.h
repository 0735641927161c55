// SPDX-License-Identifier: Apache-2.0
// The direct rules between MQTT and AMQP 1.0 (docs/reference/conversion.md). Only mqtt_message.c uses them.
#pragma once
#include "node/message/mqtt_message.h"

// The headers in which AMQP 0-9-1 carries these two properties of MQTT.
#define MQTT_TOPIC_HEADER "x-mqtt-topic"
#define MQTT_REPLY_TOPIC_HEADER "x-reply-to-topic"
#define MQTT_CORRELATION_HEADER "x-correlation-id"
// RabbitMQ's text form of a float or double in a user property.
#define MQTT_FLOAT_FORMAT "%.20e"

// See message_encoding.put_amqp10.
void mqtt_amqp10_put(const struct convert_message *converted, struct span own_header, struct span original,
                     struct buf *head);
// Converts a stored AMQP 1.0 message, except for its topic. Returns false if the bytes are no such message.
bool mqtt_amqp10_read(const struct convert_message *stored, struct mqtt_message_buffers *buffers,
                      struct mqtt_message *out);
