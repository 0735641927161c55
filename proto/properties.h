// SPDX-License-Identifier: Apache-2.0
// The properties that a message has in every protocol, decoded. The list is that of AMQP 0-9-1, and other
// protocols map theirs to it. node/message/message.h reads and writes them.
#pragma once
#include "node/base/span.h"

enum {
    PROPERTY_CONTENT_TYPE = 0x8000,
    PROPERTY_CONTENT_ENCODING = 0x4000,
    PROPERTY_HEADERS = 0x2000,
    PROPERTY_DELIVERY_MODE = 0x1000,
    PROPERTY_PRIORITY = 0x0800,
    PROPERTY_CORRELATION_ID = 0x0400,
    PROPERTY_REPLY_TO = 0x0200,
    PROPERTY_EXPIRATION = 0x0100,
    PROPERTY_MESSAGE_ID = 0x0080,
    PROPERTY_TIMESTAMP = 0x0040,
    PROPERTY_TYPE = 0x0020,
    PROPERTY_USER_ID = 0x0010,
    PROPERTY_APP_ID = 0x0008,
    PROPERTY_CLUSTER_ID = 0x0004,
};

struct content_properties {
    uint16_t flags;  // Which of the following are present.
    struct span content_type, content_encoding;
    struct span headers;  // Field table, content without its length.
    uint8_t delivery_mode, priority;
    struct span correlation_id, reply_to, expiration, message_id;
    uint64_t timestamp;
    struct span type, user_id, app_id, cluster_id;
};
