// SPDX-License-Identifier: Apache-2.0
// {mqtt_msg, Retain, Qos, Topic, Dup, PacketId, Payload, Properties, Timestamp}, from 3.13 on.
#include "node/base/minmax.h"
#include "node/message/mqtt_message.h"
#include "node/tools/import/message/forms.h"
#include "proto/mqtt/fields.h"

static bool read_string(const struct term *t, struct span *out)
{
    return term_binary(t, out) && out->len <= UINT16_MAX;
}

// Only these reach a subscriber.
static bool put_properties(const struct term *map, struct buf *to)
{
    static const struct {
        const char *name;
        uint8_t id;
    } strings[] = {{"Content-Type", MQTT_CONTENT_TYPE},
                   {"Response-Topic", MQTT_RESPONSE_TOPIC},
                   {"Correlation-Data", MQTT_CORRELATION_DATA}};
    uint64_t format;
    if (term_u64(term_get(map, "Payload-Format-Indicator"), &format)) {
        mqtt_properties_put_number(to, MQTT_PAYLOAD_FORMAT, format == 1);
    }
    for (size_t i = 0; i < sizeof(strings) / sizeof(strings[0]); i++) {
        const struct term *value = term_get(map, strings[i].name);
        struct mqtt_property p = {.id = strings[i].id};
        if (read_string(value, &p.bytes)) {
            mqtt_property_put(to, &p);
        } else if (value) {
            return false;
        }
    }
    const struct term *pairs = term_get(map, "User-Property");
    for (uint32_t i = 0; i < term_count(pairs); i++) {
        const struct term *pair = term_at(pairs, i);
        struct mqtt_property p = {.id = MQTT_USER_PROPERTY};
        if (!read_string(term_at(pair, 0), &p.bytes) || !read_string(term_at(pair, 1), &p.value)) {
            return false;
        }
        mqtt_property_put(to, &p);
    }
    return mqtt_properties_check(buf_span(to), MQTT_IN_MESSAGE) == MQTT_SUCCESS;
}

bool form_mqtt_read(const struct term *data, const struct term *annotations, struct rabbit_buffers *b,
                    struct rabbit_content *out)
{
    struct mqtt_message m = {0};
    uint64_t qos, ttl_ms;
    if (!term_is_record(data, "mqtt_msg", 9) || !term_bool(term_at(data, 1), &m.is_retained) ||
        !term_u64(term_at(data, 2), &qos) || !read_string(term_at(data, 3), &m.topic) ||
        !term_put_iodata(term_at(data, 6), &b->body) ||
        !put_properties(term_at(data, 7), &b->own_properties)) {
        return false;
    }
    m.qos = qos > 0;  // RabbitMQ has no QoS 2.
    m.properties = buf_span(&b->own_properties);
    if (term_u64(term_get(annotations, "ttl"), &ttl_ms) &&
        term_i64(term_get(annotations, "ts"), &m.published_at_ms)) {
        m.has_expiry = true;
        m.expiry_s = (uint32_t)min_u64(ttl_ms / 1000, UINT32_MAX);
    }
    struct reader id = reader_of(term_bytes(term_get(annotations, "id")));
    m.id.connection = reader_u64(&id);
    m.id.serial = reader_u64(&id);
    mqtt_message_put_header(&b->own_header, &m);
    *out = (struct rabbit_content){.encoding = MESSAGE_MQTT, .body = buf_span(&b->body)};
    return mqtt_message_read(buf_span(&b->own_header), out->body, &m);
}
