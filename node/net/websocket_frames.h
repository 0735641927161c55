// SPDX-License-Identifier: Apache-2.0
// WebSocket frames (RFC 6455, section 5), which may be compressed (RFC 7692). Any thread.
//
// The reader passes payload on as it arrives, so it holds no more than one header, one control frame, and an
// inflater while a compressed message is unfinished.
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

// Starts zeroed, but for the first three fields.
struct websocket_reader {
    uint64_t message_bytes_max;
    bool refuses_text, has_deflate;

    uint8_t header[14], header_len;
    bool is_in_payload;
    uint8_t message_opcode;                   // Of the message that is not finished, or 0.
    uint8_t text_needs, text_low, text_high;  // Bytes that a UTF-8 character lacks, and the next one's range.
    uint8_t mask_at;
    uint8_t control_len;
    bool is_compressed;  // Of the message that is not finished.
    struct websocket_inflater *inflater;
    uint64_t left, message_bytes;
    uint8_t control[WEBSOCKET_CONTROL_BYTES_MAX];
    enum websocket_status status;  // With WEBSOCKET_READ_CLOSE: the code to answer with.
};

enum websocket_read {
    WEBSOCKET_READ_MORE,   // All input is used.
    WEBSOCKET_READ_LATER,  // It has decompressed as much as one turn may. Input is left.
    WEBSOCKET_READ_PING,   // Its payload is in `control`.
    WEBSOCKET_READ_CLOSE,  // The client has closed or has broken a rule. Nothing more may be read.
};
// Takes bytes from the front of `input`, and appends the payload of messages to `payload`. `work` counts the
// decompression of one turn, and starts at 0.
enum websocket_read websocket_read(struct websocket_reader *r, struct span *input, struct buf *payload,
                                   size_t *work);
// Frees the inflater, unless a message still needs it and `is_final` is false.
void websocket_reader_release(struct websocket_reader *r, bool is_final);

// Appends the header of an unmasked frame that is a whole message of `len` bytes.
void websocket_header_put(struct buf *to, enum websocket_opcode opcode, bool is_compressed, size_t len);
// The same with its payload, which is not compressed.
void websocket_frame_put(struct buf *to, enum websocket_opcode opcode, struct span payload);
