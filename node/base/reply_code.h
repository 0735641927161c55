// SPDX-License-Identifier: Apache-2.0
// The reply codes of AMQP 0-9-1. Every refusal inside the broker carries one, and other protocols translate
// it.
#pragma once

// The name, the number, and whether it ends an AMQP 0-9-1 connection or only the channel.
#define REPLY_LIST(X)                                                                                        \
    X(SUCCESS, 200, false)                                                                                   \
    X(CONTENT_TOO_LARGE, 311, false)                                                                         \
    X(NO_ROUTE, 312, false)                                                                                  \
    X(NO_CONSUMERS, 313, false)                                                                              \
    X(CONNECTION_FORCED, 320, true)                                                                          \
    X(INVALID_PATH, 402, true)                                                                               \
    X(ACCESS_REFUSED, 403, false)                                                                            \
    X(NOT_FOUND, 404, false)                                                                                 \
    X(RESOURCE_LOCKED, 405, false)                                                                           \
    X(PRECONDITION_FAILED, 406, false)                                                                       \
    X(FRAME_ERROR, 501, true)                                                                                \
    X(SYNTAX_ERROR, 502, true)                                                                               \
    X(COMMAND_INVALID, 503, true)                                                                            \
    X(CHANNEL_ERROR, 504, true)                                                                              \
    X(UNEXPECTED_FRAME, 505, true)                                                                           \
    X(RESOURCE_ERROR, 506, true)                                                                             \
    X(NOT_ALLOWED, 530, true)                                                                                \
    X(NOT_IMPLEMENTED, 540, true)                                                                            \
    X(INTERNAL_ERROR, 541, true)

enum reply_code {
#define REPLY_ENUM(name, code, is_hard) REPLY_##name = code,
    REPLY_LIST(REPLY_ENUM)
#undef REPLY_ENUM
};
