// SPDX-License-Identifier: Apache-2.0
// The control packets of MQTT 3.1, 3.1.1 and 5.0: decoding what a client sends, and encoding the server's.
// Decoded spans point into the input.
#pragma once
#include "proto/mqtt/fields.h"

enum mqtt_version { MQTT_31 = 3, MQTT_311 = 4, MQTT_5 = 5 };

enum mqtt_type {
    MQTT_CONNECT = 1,
    MQTT_CONNACK,
    MQTT_PUBLISH,
    MQTT_PUBACK,
    MQTT_PUBREC,
    MQTT_PUBREL,
    MQTT_PUBCOMP,
    MQTT_SUBSCRIBE,
    MQTT_SUBACK,
    MQTT_UNSUBSCRIBE,
    MQTT_UNSUBACK,
    MQTT_PINGREQ,
    MQTT_PINGRESP,
    MQTT_DISCONNECT,
};

// The options of a subscription.
enum {
    MQTT_OPTION_QOS = 3,
    MQTT_OPTION_NO_LOCAL = 4,
    MQTT_OPTION_RETAIN_AS_PUBLISHED = 8,
    MQTT_OPTION_RETAINED_IF_NEW = 16,
    MQTT_OPTION_RETAINED_NEVER = 32,
};

// A PUBLISH, or the will of a CONNECT.
struct mqtt_publish {
    uint8_t qos;
    bool is_retained, is_duplicate;
    uint16_t id;
    struct span topic, properties, payload;
};

struct mqtt_packet {
    enum mqtt_type type;
    uint16_t id;
    uint8_t reason;
    struct span properties;
    struct mqtt_publish publish;
    struct span filters;  // Of SUBSCRIBE and UNSUBSCRIBE, for mqtt_filter_next.
    struct mqtt_connect {
        uint8_t version;  // Set as soon as it is known to be supported, even if the rest is malformed.
        bool is_clean, has_will, has_user, has_password;
        uint16_t keep_alive_s;
        struct span client_id, user, password;
    } connect;
};

// Reads the size of the whole packet that `input` starts with. RC_MORE if the fixed header is incomplete, or
// RC_MALFORMED.
MUST_USE enum rc mqtt_packet_size(struct span input, size_t *size);
// Decodes and checks one whole packet. Topic names and filters are only checked as text.
MUST_USE enum mqtt_reason mqtt_packet_decode(struct span bytes, uint8_t version, struct mqtt_packet *out);
// `options` is NULL for an UNSUBSCRIBE.
bool mqtt_filter_next(struct reader *filters, struct span *filter, uint8_t *options);

// The encoders take the reasons and properties of 5.0, and translate or omit them for an older version.
void mqtt_put_connack(struct buf *to, uint8_t version, bool is_present, enum mqtt_reason reason,
                      struct span properties);
// PUBACK, PUBREC, PUBREL or PUBCOMP.
void mqtt_put_ack(struct buf *to, uint8_t version, enum mqtt_type type, uint16_t id, enum mqtt_reason reason);
// SUBACK or UNSUBACK.
void mqtt_put_reasons(struct buf *to, uint8_t version, enum mqtt_type type, uint16_t id, struct span reasons);
void mqtt_put_pingresp(struct buf *to);
void mqtt_put_disconnect(struct buf *to, uint8_t version, enum mqtt_reason reason);
// The size of the whole packet; SIZE_MAX if it is too large for MQTT.
size_t mqtt_publish_size(uint8_t version, const struct mqtt_publish *p);
// All of the packet but its payload, which must follow.
void mqtt_put_publish_head(struct buf *to, uint8_t version, const struct mqtt_publish *p);
void mqtt_put_publish(struct buf *to, uint8_t version, const struct mqtt_publish *p);
