// SPDX-License-Identifier: Apache-2.0
// Topics and filters as routing keys and binding keys, under the settings of the node.
#include "node/protocol/mqtt/client.h"

struct span mqtt_routing_key(const struct mqtt_service *s, struct span topic_or_filter,
                             enum mqtt_key_form form, struct mqtt_key_storage *to)
{
    assert(topic_or_filter.len <= MQTT_TOPIC_BYTES_MAX);
    const struct span text =
        s->settings.has_sparkplug ? mqtt_sparkplug_escape(topic_or_filter, to->bytes) : topic_or_filter;
    return mqtt_key_of(text, form, to->bytes);
}

// The key of a long filter ends early with "#". What else it matches is dropped when it is delivered.
struct span mqtt_binding_key(const struct mqtt_service *s, const struct mqtt_terms *t,
                             struct mqtt_key_storage *to)
{
    const enum mqtt_key_form form = t->flags & MQTT_HAS_PLAIN_KEY ? MQTT_KEY_PLAIN : MQTT_KEY_ESCAPED;
    const struct span key = mqtt_routing_key(s, mqtt_filter_unshared(t->filter), form, to);
    if (key.len <= MQTT_KEY_BYTES_MAX) {
        return key;
    }
    const uint8_t *dot = memrchr(key.ptr, '.', MQTT_KEY_BYTES_MAX - 1);
    const size_t kept = dot ? (size_t)(dot - key.ptr) + 1 : 0;
    to->bytes[kept] = '#';
    return span_of(to->bytes, kept + 1);
}

bool mqtt_binding_key_is_cut(const struct mqtt_service *s, struct span filter)
{
    struct mqtt_key_storage key;
    return mqtt_routing_key(s, mqtt_filter_unshared(filter), MQTT_KEY_PLAIN, &key).len > MQTT_KEY_BYTES_MAX;
}

struct mqtt_terms mqtt_with_other_key(const struct mqtt_terms *t)
{
    struct mqtt_terms other = *t;
    other.flags ^= MQTT_HAS_PLAIN_KEY;
    return other;
}

struct span mqtt_filter_of_binding(const struct mqtt_service *s, struct span key, struct mqtt_key_storage *to)
{
    if (key.len > MQTT_TOPIC_BYTES_MAX) {
        return span_str("");
    }
    const struct span filter = mqtt_filter_of(key, to->bytes);
    return s->settings.has_sparkplug ? mqtt_sparkplug_unescape(filter, to->bytes) : filter;
}

bool mqtt_read_delivered(struct mqtt_service *s, const struct convert_message *stored,
                         struct mqtt_message *out)
{
    if (!mqtt_message_of(stored, &s->delivered, out)) {
        return false;
    }
    if (s->settings.has_sparkplug && out->topic.ptr == s->delivered.topic) {  // It was made from the key.
        out->topic = mqtt_sparkplug_unescape(out->topic, s->delivered.topic);
    }
    return true;
}
