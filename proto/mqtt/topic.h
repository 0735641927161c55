// SPDX-License-Identifier: Apache-2.0
// Topic names and filters (MQTT 5.0 §4.7 and §4.8), and the routing keys that stand for them.
#pragma once
#include "node/base/buf.h"

// Starts as {.rest = topic}. Even an empty text has one level.
struct mqtt_levels {
    struct span rest;
    bool is_done;
};
bool mqtt_levels_next(struct mqtt_levels *levels, struct span *level);

bool mqtt_topic_is_valid(struct span topic);
bool mqtt_filter_is_valid(struct span filter);  // Also checks the form of a shared one.
// The filter without "$share/GROUP/". Any other filter is returned as it is.
struct span mqtt_filter_unshared(struct span filter);
// The filter must be valid and not shared.
bool mqtt_filter_matches(struct span filter, struct span topic);
// Whether two such filters may match the same topic. It leaves aside that no wildcard matches a first `$`.
bool mqtt_filters_overlap(struct span a, struct span b);

enum mqtt_key_form {
    MQTT_KEY_PLAIN,    // RabbitMQ's: '/' becomes '.', and '+' becomes '*'. A dot in a level splits it.
    MQTT_KEY_ESCAPED,  // The same, but a dot becomes '/', so that every level is one word.
};
// These write as many bytes to `to` as they are given, and return them.
struct span mqtt_key_of(struct span topic_or_filter, enum mqtt_key_form form, uint8_t *to);
struct span mqtt_topic_of(struct span routing_key, uint8_t *to);
struct span mqtt_filter_of(struct span escaped_key, uint8_t *to);

// With `mqtt.sparkplug`, the dot in a first level such as "spBv1.0" is three underscores in a key. Both
// return any other topic or filter as it is. `to` may be the text's own memory, and needs room for two more
// bytes.
struct span mqtt_sparkplug_escape(struct span topic_or_filter, uint8_t *to);
struct span mqtt_sparkplug_unescape(struct span topic_or_filter, uint8_t *to);

// AMQP 0-9-1 cannot carry a longer key, so a message keeps only so much of its own.
enum { MQTT_KEY_BYTES_MAX = UINT8_MAX };
struct span mqtt_key_cut(struct span routing_key);
// Whether a message with this topic was published with this key. `scratch` is as `to` above.
bool mqtt_topic_has_key(struct span topic, struct span routing_key, uint8_t *scratch);
