// SPDX-License-Identifier: Apache-2.0
// One table gives the type, the range and the places of every property that a client may send.
#include "proto/mqtt/fields.h"
#include "node/base/utf8.h"
#include "proto/mqtt/topic.h"

uint32_t mqtt_read_varint(struct reader *r)
{
    uint32_t value = 0;
    for (unsigned shift = 0; shift < 28; shift += 7) {
        const uint8_t byte = reader_u8(r);
        value |= (uint32_t)(byte & 0x7F) << shift;
        if (byte < 0x80) {
            return value;
        }
    }
    r->is_bad = true;
    return 0;
}

struct span mqtt_read_binary(struct reader *r)
{
    return reader_span(r, reader_u16be(r));
}

bool mqtt_text_is_valid(struct span text)
{
    return text.len == 0 || (text.len <= UINT16_MAX && !memchr(text.ptr, 0, text.len) && utf8_is_valid(text));
}

struct span mqtt_read_text(struct reader *r)
{
    const struct span text = mqtt_read_binary(r);
    r->is_bad |= !mqtt_text_is_valid(text);
    return text;
}

size_t mqtt_varint_bytes(size_t value)
{
    return value < 1 << 7 ? 1 : value < 1 << 14 ? 2 : value < 1 << 21 ? 3 : 4;
}

void mqtt_put_varint(struct buf *to, size_t value)
{
    assert(value <= MQTT_VARINT_MAX);
    for (; value >= 0x80; value >>= 7) {
        buf_u8(to, (uint8_t)(value | 0x80));
    }
    buf_u8(to, (uint8_t)value);
}

void mqtt_put_binary(struct buf *to, struct span bytes)
{
    assert(bytes.len <= UINT16_MAX);
    buf_u16be(to, (uint16_t)bytes.len);
    buf_span_bytes(to, bytes);
}

enum type { UNKNOWN, FLAG, U16, U32, VARINT, TEXT, BINARY, PAIR };
enum { WITH_MESSAGE = MQTT_IN_WILL | MQTT_IN_PUBLISH | MQTT_IN_MESSAGE };

static const struct {
    enum type type;
    uint8_t places;
    bool is_positive;
} kinds[MQTT_PROPERTY_IDS] = {
    [MQTT_PAYLOAD_FORMAT] = {FLAG, WITH_MESSAGE, false},
    [MQTT_MESSAGE_EXPIRY] = {U32, MQTT_IN_WILL | MQTT_IN_PUBLISH, false},
    [MQTT_CONTENT_TYPE] = {TEXT, WITH_MESSAGE, false},
    [MQTT_RESPONSE_TOPIC] = {TEXT, WITH_MESSAGE, false},
    [MQTT_CORRELATION_DATA] = {BINARY, WITH_MESSAGE, false},
    [MQTT_SUBSCRIPTION_ID] = {VARINT, MQTT_IN_SUBSCRIBE, true},
    [MQTT_SESSION_EXPIRY] = {U32, MQTT_IN_CONNECT | MQTT_IN_DISCONNECT, false},
    [MQTT_ASSIGNED_CLIENT_ID] = {TEXT, 0, false},
    [MQTT_SERVER_KEEP_ALIVE] = {U16, 0, false},
    [MQTT_AUTH_METHOD] = {TEXT, MQTT_IN_CONNECT, false},
    [MQTT_AUTH_DATA] = {BINARY, MQTT_IN_CONNECT, false},
    [MQTT_REQUEST_PROBLEM_INFO] = {FLAG, MQTT_IN_CONNECT, false},
    [MQTT_WILL_DELAY] = {U32, MQTT_IN_WILL, false},
    [MQTT_REQUEST_RESPONSE_INFO] = {FLAG, MQTT_IN_CONNECT, false},
    [MQTT_REASON_STRING] = {TEXT, MQTT_IN_ACK | MQTT_IN_DISCONNECT, false},
    [MQTT_RECEIVE_MAX] = {U16, MQTT_IN_CONNECT, true},
    [MQTT_TOPIC_ALIAS_MAX] = {U16, MQTT_IN_CONNECT, false},
    [MQTT_TOPIC_ALIAS] = {U16, MQTT_IN_PUBLISH, false},
    [MQTT_USER_PROPERTY] = {PAIR, UINT8_MAX, false},
    [MQTT_PACKET_SIZE_MAX] = {U32, MQTT_IN_CONNECT, true},
};

bool mqtt_property_next(struct reader *r, struct mqtt_property *out)
{
    if (reader_left(r) == 0) {
        return false;
    }
    *out = (struct mqtt_property){.id = reader_u8(r)};
    switch (out->id < MQTT_PROPERTY_IDS ? kinds[out->id].type : UNKNOWN) {
    case FLAG:
        out->number = reader_u8(r);
        break;
    case U16:
        out->number = reader_u16be(r);
        break;
    case U32:
        out->number = reader_u32be(r);
        break;
    case VARINT:
        out->number = mqtt_read_varint(r);
        break;
    case TEXT:
        out->bytes = mqtt_read_text(r);
        break;
    case BINARY:
        out->bytes = mqtt_read_binary(r);
        break;
    case PAIR:
        out->bytes = mqtt_read_text(r);
        out->value = mqtt_read_text(r);
        break;
    default:
        r->is_bad = true;
        break;
    }
    return !r->is_bad;
}

void mqtt_property_put(struct buf *to, const struct mqtt_property *p)
{
    assert(p->id < MQTT_PROPERTY_IDS && kinds[p->id].type != UNKNOWN);
    buf_u8(to, p->id);
    switch (kinds[p->id].type) {
    case FLAG:
        buf_u8(to, (uint8_t)p->number);
        break;
    case U16:
        buf_u16be(to, (uint16_t)p->number);
        break;
    case U32:
        buf_u32be(to, p->number);
        break;
    case VARINT:
        mqtt_put_varint(to, p->number);
        break;
    case PAIR:
        mqtt_put_binary(to, p->bytes);
        mqtt_put_binary(to, p->value);
        break;
    default:
        mqtt_put_binary(to, p->bytes);
    }
}

enum mqtt_reason mqtt_properties_check(struct span list, enum mqtt_place place)
{
    struct reader r = reader_of(list);
    uint64_t seen = 0;
    for (struct mqtt_property p; mqtt_property_next(&r, &p);) {
        if (!(kinds[p.id].places & place)) {
            return MQTT_MALFORMED;
        }
        if ((p.id != MQTT_USER_PROPERTY && (seen >> p.id & 1)) ||
            (kinds[p.id].is_positive && p.number == 0) || (kinds[p.id].type == FLAG && p.number > 1) ||
            (p.id == MQTT_RESPONSE_TOPIC && !mqtt_topic_is_valid(p.bytes))) {
            return MQTT_PROTOCOL_ERROR;
        }
        seen |= UINT64_C(1) << p.id;
    }
    return r.is_bad ? MQTT_MALFORMED : MQTT_SUCCESS;
}

bool mqtt_properties_find(struct span list, enum mqtt_property_id id, struct mqtt_property *out)
{
    for (struct reader r = reader_of(list); mqtt_property_next(&r, out);) {
        if (out->id == id) {
            return true;
        }
    }
    return false;
}

uint32_t mqtt_properties_number(struct span list, enum mqtt_property_id id, uint32_t if_absent)
{
    struct mqtt_property p;
    return mqtt_properties_find(list, id, &p) ? p.number : if_absent;
}

void mqtt_properties_put_number(struct buf *to, enum mqtt_property_id id, uint32_t number)
{
    mqtt_property_put(to, &(struct mqtt_property){.id = (uint8_t)id, .number = number});
}

void mqtt_properties_put_forwarded(struct buf *to, struct span list)
{
    struct reader r = reader_of(list);
    for (struct mqtt_property p; mqtt_property_next(&r, &p);) {
        if (kinds[p.id].places & MQTT_IN_MESSAGE) {
            mqtt_property_put(to, &p);
        }
    }
}
