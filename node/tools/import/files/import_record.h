// SPDX-License-Identifier: Apache-2.0
// A record of RabbitMQ's metadata, as the readers of Mnesia and Khepri hand it over.
#pragma once
#include "node/tools/import/files/import_dir.h"

struct import_place {
    const char *path;
    uint64_t offset;
};

// A record refers only to those of earlier kinds, and a reader gives them in this order.
enum import_record_kind {
    IMPORT_VHOST,
    IMPORT_USER,
    IMPORT_PERMISSION,
    IMPORT_TOPIC_PERMISSION,
    IMPORT_PARAMETER,
    IMPORT_EXCHANGE,
    IMPORT_QUEUE,
    IMPORT_BINDING,
    IMPORT_RECORD_KINDS,
};

// The positions of the fields in RabbitMQ's records. The tag is at 0.
enum { RESOURCE_VHOST_AT = 1, RESOURCE_KIND_AT, RESOURCE_NAME_AT, RESOURCE_FIELDS };
enum { USER_NAME_AT = 1, USER_HASH_AT, USER_TAGS_AT, USER_HASHING_AT, USER_LIMITS_AT, USER_FIELDS };
enum { BINDING_SOURCE_AT = 1, BINDING_KEY_AT, BINDING_DESTINATION_AT, BINDING_ARGUMENTS_AT, BINDING_FIELDS };
enum {
    EXCHANGE_NAME_AT = 1,
    EXCHANGE_TYPE_AT,
    EXCHANGE_DURABLE_AT,
    EXCHANGE_AUTO_DELETE_AT,
    EXCHANGE_INTERNAL_AT,
    EXCHANGE_ARGUMENTS_AT,
    EXCHANGE_POLICY_AT = 8,
    EXCHANGE_OPERATOR_POLICY_AT,
    EXCHANGE_DECORATORS_AT,
    EXCHANGE_FIELDS = 12,
};
enum {
    AMQQUEUE_NAME_AT = 1,
    AMQQUEUE_DURABLE_AT,
    AMQQUEUE_AUTO_DELETE_AT,
    AMQQUEUE_OWNER_AT,
    AMQQUEUE_ARGUMENTS_AT,
    AMQQUEUE_PID_AT,
    AMQQUEUE_POLICY_AT = 10,
    AMQQUEUE_OPERATOR_POLICY_AT,
    AMQQUEUE_DECORATORS_AT = 13,
    AMQQUEUE_POLICY_VERSION_AT = 15,
    AMQQUEUE_TYPE_AT = 19,  // The record ends here if the feature flag quorum_queue is off.
    AMQQUEUE_TYPE_STATE_AT,
    AMQQUEUE_FIELDS,
};

// The arguments are valid only during a call.
struct import_record_sink {
    // A result other than RC_OK has been reported, and ends the reading.
    enum rc (*record)(void *ctx, enum import_record_kind kind, const struct term *record,
                      struct import_place place);
    void (*other)(void *ctx, struct span table, uint64_t count);  // Records of a plugin.
    void (*member)(void *ctx, struct span node);
    void *ctx;
};
