// SPDX-License-Identifier: Apache-2.0
#include "proto/mqtt/packet.h"

enum { VARINT_BYTES_MAX = 4 };
enum { PROPERTIES_BYTES_MAX = 1 << 20 };  // A list is walked several times, so its size is a cost in time.

enum rc mqtt_packet_size(struct span input, size_t *size)
{
    struct reader r = reader_of(input);
    reader_u8(&r);
    const uint32_t remaining = mqtt_read_varint(&r);
    *size = r.pos + remaining;
    return !r.is_bad ? RC_OK : input.len <= VARINT_BYTES_MAX ? RC_MORE : RC_MALFORMED;
}

struct decoder {
    struct reader r;
    uint8_t version;
    enum mqtt_reason error;  // The first one.
};

static void require(struct decoder *d, bool holds, enum mqtt_reason otherwise)
{
    if (!holds && d->error == MQTT_SUCCESS) {
        d->error = d->r.is_bad ? MQTT_MALFORMED : otherwise;
    }
}

static struct span read_properties(struct decoder *d, enum mqtt_place place)
{
    if (d->version != MQTT_5) {
        return span_str("");
    }
    const struct span list = reader_span(&d->r, mqtt_read_varint(&d->r));
    const enum mqtt_reason reason =
        list.len > PROPERTIES_BYTES_MAX ? MQTT_TOO_LARGE : mqtt_properties_check(list, place);
    require(d, reason == MQTT_SUCCESS, reason);
    return list;
}

static uint16_t read_id(struct decoder *d)
{
    const uint16_t id = reader_u16be(&d->r);
    require(d, id != 0, MQTT_PROTOCOL_ERROR);
    return id;
}

static void read_connect(struct decoder *d, struct mqtt_packet *out)
{
    struct mqtt_connect *c = &out->connect;
    const struct span name = mqtt_read_binary(&d->r);
    d->version = reader_u8(&d->r);
    require(d, span_equal(name, span_str("MQTT")) || span_equal(name, span_str("MQIsdp")), MQTT_MALFORMED);
    require(d, name.len == 4 ? d->version == MQTT_311 || d->version == MQTT_5 : d->version == MQTT_31,
            MQTT_BAD_VERSION);
    if (d->error != MQTT_SUCCESS) {
        return;
    }
    const uint8_t flags = reader_u8(&d->r);
    *c = (struct mqtt_connect){.version = d->version,
                               .is_clean = flags & 2,
                               .has_will = flags & 4,
                               .has_password = flags & 0x40,
                               .has_user = flags & 0x80,
                               .keep_alive_s = reader_u16be(&d->r)};
    out->publish.qos = flags >> 3 & 3;
    out->publish.is_retained = flags & 0x20;
    require(d, !(flags & 1) && out->publish.qos < 3 && (c->has_will || !(flags & 0x38)), MQTT_MALFORMED);
    require(d, c->has_user || !c->has_password || d->version == MQTT_5, MQTT_MALFORMED);
    out->properties = read_properties(d, MQTT_IN_CONNECT);
    c->client_id = mqtt_read_text(&d->r);
    if (c->has_will) {
        out->publish.properties = read_properties(d, MQTT_IN_WILL);
        out->publish.topic = mqtt_read_text(&d->r);
        out->publish.payload = mqtt_read_binary(&d->r);
    }
    c->user = c->has_user ? mqtt_read_text(&d->r) : span_str("");
    c->password = c->has_password ? mqtt_read_binary(&d->r) : span_str("");
}

static void read_publish(struct decoder *d, uint8_t flags, struct mqtt_publish *p)
{
    p->is_retained = flags & 1;
    p->qos = flags >> 1 & 3;
    p->is_duplicate = p->qos > 0 && (flags & 8);  // At QoS 0 it means nothing, and RabbitMQ ignores it.
    require(d, p->qos < 3, MQTT_MALFORMED);
    p->topic = mqtt_read_text(&d->r);
    p->id = p->qos > 0 ? read_id(d) : 0;
    p->properties = read_properties(d, MQTT_IN_PUBLISH);
    p->payload = reader_span(&d->r, reader_left(&d->r));
}

// In 5.0 a packet may end before its reason, or before its properties.
static void read_reason(struct decoder *d, enum mqtt_place place, struct mqtt_packet *out)
{
    if (d->version == MQTT_5 && reader_left(&d->r) > 0) {
        out->reason = reader_u8(&d->r);
        out->properties = reader_left(&d->r) > 0 ? read_properties(d, place) : span_str("");
    }
}

bool mqtt_filter_next(struct reader *filters, struct span *filter, uint8_t *options)
{
    if (reader_left(filters) == 0) {
        return false;
    }
    *filter = mqtt_read_text(filters);
    if (options) {
        *options = reader_u8(filters);
    }
    return !filters->is_bad;
}

static void read_filters(struct decoder *d, struct mqtt_packet *out)
{
    const bool has_options = out->type == MQTT_SUBSCRIBE;
    out->id = read_id(d);
    out->properties = read_properties(d, has_options ? MQTT_IN_SUBSCRIBE : MQTT_IN_UNSUBSCRIBE);
    out->filters = reader_span(&d->r, reader_left(&d->r));
    require(d, out->filters.len > 0, MQTT_PROTOCOL_ERROR);
    struct reader r = reader_of(out->filters);
    uint8_t options = 0;
    for (struct span filter; mqtt_filter_next(&r, &filter, has_options ? &options : NULL);) {
        require(d, options < (d->version == MQTT_5 ? 0x40 : 3), MQTT_MALFORMED);
        require(d, (options & MQTT_OPTION_QOS) < 3 && options >> 4 < 3, MQTT_PROTOCOL_ERROR);
        require(d, !(options & MQTT_OPTION_NO_LOCAL) || !span_starts_with(filter, "$share/"),
                MQTT_PROTOCOL_ERROR);
    }
    require(d, !r.is_bad, MQTT_MALFORMED);
}

static uint8_t fixed_flags(enum mqtt_type type)
{
    return type == MQTT_PUBREL || type == MQTT_SUBSCRIBE || type == MQTT_UNSUBSCRIBE ? 2 : 0;
}

enum mqtt_reason mqtt_packet_decode(struct span bytes, uint8_t version, struct mqtt_packet *out)
{
    struct decoder d = {.r = reader_of(bytes), .version = version};
    const uint8_t first = reader_u8(&d.r), flags = first & 15;
    const uint32_t remaining = mqtt_read_varint(&d.r);
    *out = (struct mqtt_packet){.type = first >> 4};
    // Only 3.1 sets DUP on packets other than PUBLISH.
    const uint8_t checked_flags = version == MQTT_31 ? flags & 7 : flags;
    require(&d, remaining == reader_left(&d.r), MQTT_MALFORMED);
    require(&d, out->type == MQTT_PUBLISH || checked_flags == fixed_flags(out->type), MQTT_MALFORMED);
    switch (out->type) {
    case MQTT_CONNECT:
        read_connect(&d, out);
        break;
    case MQTT_PUBLISH:
        read_publish(&d, flags, &out->publish);
        break;
    case MQTT_PUBACK:
    case MQTT_PUBREC:
    case MQTT_PUBREL:
    case MQTT_PUBCOMP:
        out->id = read_id(&d);
        read_reason(&d, MQTT_IN_ACK, out);
        break;
    case MQTT_SUBSCRIBE:
    case MQTT_UNSUBSCRIBE:
        read_filters(&d, out);
        break;
    case MQTT_DISCONNECT:
        read_reason(&d, MQTT_IN_DISCONNECT, out);
        break;
    default:
        require(&d, out->type == MQTT_PINGREQ, MQTT_PROTOCOL_ERROR);
    }
    require(&d, reader_end(&d.r) == RC_OK, MQTT_MALFORMED);
    return d.error;
}

// ---- encoding ----

static void put_head(struct buf *to, enum mqtt_type type, size_t remaining)
{
    buf_u8(to, (uint8_t)(type << 4 | fixed_flags(type)));
    mqtt_put_varint(to, remaining);
}

static size_t properties_size(uint8_t version, struct span list)
{
    return version == MQTT_5 ? mqtt_varint_bytes(list.len) + list.len : 0;
}

static void put_properties(struct buf *to, uint8_t version, struct span list)
{
    if (version == MQTT_5) {
        mqtt_put_varint(to, list.len);
        buf_span_bytes(to, list);
    }
}

// MQTT 3.1.1 §3.2.2.3.
static uint8_t return_code(enum mqtt_reason reason)
{
    switch (reason) {
    case MQTT_SUCCESS:
        return 0;
    case MQTT_BAD_VERSION:
        return 1;
    case MQTT_BAD_CLIENT_ID:
        return 2;
    case MQTT_BAD_LOGIN:
        return 4;
    case MQTT_NOT_AUTHORIZED:
    case MQTT_QUOTA_EXCEEDED:
        return 5;
    default:
        return 3;
    }
}

void mqtt_put_connack(struct buf *to, uint8_t version, bool is_present, enum mqtt_reason reason,
                      struct span properties)
{
    put_head(to, MQTT_CONNACK, 2 + properties_size(version, properties));
    buf_u8(to, is_present && version != MQTT_31);
    buf_u8(to, version == MQTT_5 ? (uint8_t)reason : return_code(reason));
    put_properties(to, version, properties);
}

void mqtt_put_ack(struct buf *to, uint8_t version, enum mqtt_type type, uint16_t id, enum mqtt_reason reason)
{
    const bool has_reason = version == MQTT_5 && reason != MQTT_SUCCESS;
    put_head(to, type, has_reason ? 3 : 2);
    buf_u16be(to, id);
    if (has_reason) {
        buf_u8(to, (uint8_t)reason);
    }
}

void mqtt_put_reasons(struct buf *to, uint8_t version, enum mqtt_type type, uint16_t id, struct span reasons)
{
    const size_t count = version == MQTT_5 || type == MQTT_SUBACK ? reasons.len : 0;
    put_head(to, type, 2 + properties_size(version, span_str("")) + count);
    buf_u16be(to, id);
    put_properties(to, version, span_str(""));
    for (size_t i = 0; i < count; i++) {
        buf_u8(to, version != MQTT_5 && reasons.ptr[i] > MQTT_FAILED ? MQTT_FAILED : reasons.ptr[i]);
    }
}

void mqtt_put_pingresp(struct buf *to)
{
    put_head(to, MQTT_PINGRESP, 0);
}

void mqtt_put_disconnect(struct buf *to, uint8_t version, enum mqtt_reason reason)
{
    if (version == MQTT_5) {
        put_head(to, MQTT_DISCONNECT, 2);
        buf_u8(to, (uint8_t)reason);
        put_properties(to, version, span_str(""));
    }
}

static size_t publish_remaining(uint8_t version, const struct mqtt_publish *p)
{
    return 2 + p->topic.len + (p->qos > 0 ? 2 : 0) + properties_size(version, p->properties) + p->payload.len;
}

size_t mqtt_publish_size(uint8_t version, const struct mqtt_publish *p)
{
    const size_t remaining = publish_remaining(version, p);
    return remaining > MQTT_VARINT_MAX ? SIZE_MAX : 1 + mqtt_varint_bytes(remaining) + remaining;
}

void mqtt_put_publish_head(struct buf *to, uint8_t version, const struct mqtt_publish *p)
{
    buf_u8(to, (uint8_t)(MQTT_PUBLISH << 4 | p->is_duplicate << 3 | p->qos << 1 | p->is_retained));
    mqtt_put_varint(to, publish_remaining(version, p));
    mqtt_put_binary(to, p->topic);
    if (p->qos > 0) {
        buf_u16be(to, p->id);
    }
    put_properties(to, version, p->properties);
}

void mqtt_put_publish(struct buf *to, uint8_t version, const struct mqtt_publish *p)
{
    mqtt_put_publish_head(to, version, p);
    buf_span_bytes(to, p->payload);
}
