// SPDX-License-Identifier: Apache-2.0
// The data types of MQTT (5.0 §1.5), its reason codes (§2.4) and its properties (§2.2.2).
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"

enum { MQTT_VARINT_MAX = 268435455 };

enum mqtt_reason {
    MQTT_SUCCESS = 0,
    MQTT_NO_SUBSCRIBERS = 0x10,
    MQTT_NO_SUBSCRIPTION = 0x11,
    MQTT_FAILED = 0x80,  // This and all higher codes are errors.
    MQTT_MALFORMED = 0x81,
    MQTT_PROTOCOL_ERROR = 0x82,
    MQTT_NOT_ACCEPTED = 0x83,
    MQTT_BAD_VERSION = 0x84,
    MQTT_BAD_CLIENT_ID = 0x85,
    MQTT_BAD_LOGIN = 0x86,
    MQTT_NOT_AUTHORIZED = 0x87,
    MQTT_UNAVAILABLE = 0x88,
    MQTT_BUSY = 0x89,
    MQTT_SHUTTING_DOWN = 0x8B,
    MQTT_BAD_AUTH_METHOD = 0x8C,
    MQTT_KEEP_ALIVE_TIMEOUT = 0x8D,
    MQTT_TAKEN_OVER = 0x8E,
    MQTT_BAD_FILTER = 0x8F,
    MQTT_BAD_TOPIC = 0x90,
    MQTT_ID_NOT_FOUND = 0x92,
    MQTT_RECEIVE_MAX_EXCEEDED = 0x93,
    MQTT_BAD_ALIAS = 0x94,
    MQTT_TOO_LARGE = 0x95,
    MQTT_QUOTA_EXCEEDED = 0x97,
    MQTT_ADMINISTRATIVE = 0x98,
    MQTT_MAX_CONNECT_TIME = 0xA0,
};

// A value that breaks its format makes the reader bad.
uint32_t mqtt_read_varint(struct reader *r);
struct span mqtt_read_binary(struct reader *r);
struct span mqtt_read_text(struct reader *r);
bool mqtt_text_is_valid(struct span text);  // UTF-8 without NUL, of at most 65,535 bytes.
size_t mqtt_varint_bytes(size_t value);
void mqtt_put_varint(struct buf *to, size_t value);
void mqtt_put_binary(struct buf *to, struct span bytes);  // Also for text.

enum mqtt_property_id {
    MQTT_PAYLOAD_FORMAT = 1,
    MQTT_MESSAGE_EXPIRY = 2,
    MQTT_CONTENT_TYPE = 3,
    MQTT_RESPONSE_TOPIC = 8,
    MQTT_CORRELATION_DATA = 9,
    MQTT_SUBSCRIPTION_ID = 11,
    MQTT_SESSION_EXPIRY = 17,
    MQTT_ASSIGNED_CLIENT_ID = 18,
    MQTT_SERVER_KEEP_ALIVE = 19,
    MQTT_AUTH_METHOD = 21,
    MQTT_AUTH_DATA = 22,
    MQTT_REQUEST_PROBLEM_INFO = 23,
    MQTT_WILL_DELAY = 24,
    MQTT_REQUEST_RESPONSE_INFO = 25,
    MQTT_REASON_STRING = 31,
    MQTT_RECEIVE_MAX = 33,
    MQTT_TOPIC_ALIAS_MAX = 34,
    MQTT_TOPIC_ALIAS = 35,
    MQTT_USER_PROPERTY = 38,
    MQTT_PACKET_SIZE_MAX = 39,
    MQTT_PROPERTY_IDS
};

// Where a client may put a property. MQTT_IN_MESSAGE is for those that subscribers get unchanged.
enum mqtt_place {
    MQTT_IN_CONNECT = 1,
    MQTT_IN_WILL = 2,
    MQTT_IN_PUBLISH = 4,
    MQTT_IN_ACK = 8,
    MQTT_IN_SUBSCRIBE = 16,
    MQTT_IN_UNSUBSCRIBE = 32,
    MQTT_IN_DISCONNECT = 64,
    MQTT_IN_MESSAGE = 128,
};

struct mqtt_property {
    uint8_t id;
    uint32_t number;
    struct span bytes, value;  // `value` is that of a user property, and `bytes` is then its name.
};
// Returns false at the end, and for a malformed or unknown property, which makes the reader bad.
bool mqtt_property_next(struct reader *r, struct mqtt_property *out);
void mqtt_property_put(struct buf *to, const struct mqtt_property *p);

// A list of properties is passed without its length.
MUST_USE enum mqtt_reason mqtt_properties_check(struct span list, enum mqtt_place place);
bool mqtt_properties_find(struct span list, enum mqtt_property_id id, struct mqtt_property *out);
uint32_t mqtt_properties_number(struct span list, enum mqtt_property_id id, uint32_t if_absent);
void mqtt_properties_put_number(struct buf *to, enum mqtt_property_id id, uint32_t number);
// Appends the properties of the list that belong to MQTT_IN_MESSAGE.
void mqtt_properties_put_forwarded(struct buf *to, struct span list);
