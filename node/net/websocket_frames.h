// SPDX-License-Identifier: Apache-2.0
// WebSocket frames (RFC 6455, section 5), without extensions. Any thread.
//
// The reader passes payload on as it arrives, so it holds no more than one header and one control frame.
#pragma once
#include "node/base/buf.h"

enum websocket_opcode {
    WEBSOCKET_CONTINUATION = 0,
    WEBSOCKET_TEXT = 1,
    WEBSOCKET_BINARY = 2,
    WEBSOCKET_CLOSE = 8,
    WEBSOCKET_PING = 9,
    WEBSOCKET_PONG = 10,
};

enum websocket_status {
    WEBSOCKET_NORMAL = 1000,
    WEBSOCKET_GOING_AWAY = 1001,
    WEBSOCKET_PROTOCOL_ERROR = 1002,
    WEBSOCKET_UNSUPPORTED_DATA = 1003,
    WEBSOCKET_INVALID_TEXT = 1007,
    WEBSOCKET_TOO_BIG = 1009,
};

enum { WEBSOCKET_CONTROL_BYTES_MAX = 125 };

// Starts zeroed, but for the first two fields.
struct websocket_reader {
    uint64_t message_bytes_max;
    bool refuses_text;

    uint8_t header[14], header_len;
    bool is_in_payload;
    uint8_t message_opcode;                   // Of the message that is not finished, or 0.
    uint8_t text_needs, text_low, text_high;  // Bytes that a UTF-8 character lacks, and the next one's range.
    uint8_t mask_at;
    uint8_t control_len;
    uint64_t left, message_bytes;
    uint8_t control[WEBSOCKET_CONTROL_BYTES_MAX];
    enum websocket_status status;  // With WEBSOCKET_READ_CLOSE: the code to answer with.
};

enum websocket_read {
    WEBSOCKET_READ_MORE,   // All input is used.
    WEBSOCKET_READ_PING,   // Its payload is in `control`.
    WEBSOCKET_READ_CLOSE,  // The client has closed or has broken a rule. Nothing more may be read.
};
// Takes bytes from the front of `input`, and appends the payload of messages to `payload`.
enum websocket_read websocket_read(struct websocket_reader *r, struct span *input, struct buf *payload);

// Appends a whole, unmasked frame.
void websocket_frame_put(struct buf *to, enum websocket_opcode opcode, struct span payload);
