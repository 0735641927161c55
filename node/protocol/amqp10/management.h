// SPDX-License-Identifier: Apache-2.0
// One request on a management link (docs/reference/amqp10.md). For the management*.c files.
//
// A handler runs again after each answer of the broker, and goes by `client->answers`. It ends the request by
// setting a status, or by ending the session.
#pragma once
#include "node/protocol/amqp10/client.h"

struct amqp10_request {
    struct amqp10_client *client;
    struct amqp10_session *session;
    struct span path;  // What follows the prefix of the route.
    struct span name;  // The queue or exchange in the path, if the route has one.
    struct amqp10_value body;
    struct buf arguments;  // A field table.
    uint32_t status;       // 0 while it has no response.
    struct buf response;   // One encoded value. Empty means null.
};

// These two set the status and a text, and return false.
bool amqp10_request_fail(struct amqp10_request *r, uint32_t status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
// For a refusal of the broker. A missing permission ends the session instead.
bool amqp10_request_refuse(struct amqp10_request *r, uint16_t code, const char *text);
// For a failed check. It refuses the request, unless a back end has yet to decide. Returns false.
bool amqp10_request_deny(struct amqp10_request *r, const struct session_error *error);
// Whether the broker's last answer is a success. If not, the request is refused.
bool amqp10_request_succeeded(struct amqp10_request *r);

// These read a key of the body. They leave `*out` alone if it is absent, and fail the request if it is wrong.
MUST_USE bool amqp10_request_flag(struct amqp10_request *r, const char *key, bool *out);
MUST_USE bool amqp10_request_text(struct amqp10_request *r, const char *key, struct span *out);
MUST_USE bool amqp10_request_arguments(struct amqp10_request *r);

// These write a key of a map in the response, and its value.
void amqp10_response_value(struct amqp10_request *r, const char *key, struct amqp10_value value);
void amqp10_response_text(struct amqp10_request *r, const char *key, struct span text);
void amqp10_response_arguments(struct amqp10_request *r, struct span table);

typedef void amqp10_request_fn(struct amqp10_request *r);
// management_queues.c
amqp10_request_fn amqp10_queue_put, amqp10_queue_get, amqp10_queue_delete, amqp10_queue_purge;
// management_exchanges.c
amqp10_request_fn amqp10_exchange_put, amqp10_exchange_delete;
amqp10_request_fn amqp10_binding_post, amqp10_bindings_get, amqp10_binding_delete;
