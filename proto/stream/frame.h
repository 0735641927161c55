// SPDX-License-Identifier: Apache-2.0
// Frames of the RabbitMQ stream protocol: keys, response codes and the basic types.
//
// A frame is a 32-bit size followed by that many bytes: a 16-bit key, a 16-bit version and a body. Requests
// and responses begin their body with a 32-bit correlation id. Everything is big endian.
//
// Thread: any. Nothing is allocated except in the caller's buffer.
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"

enum stream_key {
    STREAM_KEY_DECLARE_PUBLISHER = 1,
    STREAM_KEY_PUBLISH,
    STREAM_KEY_PUBLISH_CONFIRM,
    STREAM_KEY_PUBLISH_ERROR,
    STREAM_KEY_QUERY_SEQUENCE,
    STREAM_KEY_DELETE_PUBLISHER,
    STREAM_KEY_SUBSCRIBE,
    STREAM_KEY_DELIVER,
    STREAM_KEY_CREDIT,
    STREAM_KEY_STORE_OFFSET,
    STREAM_KEY_QUERY_OFFSET,
    STREAM_KEY_UNSUBSCRIBE,
    STREAM_KEY_CREATE,
    STREAM_KEY_DELETE,
    STREAM_KEY_METADATA,
    STREAM_KEY_METADATA_UPDATE,
    STREAM_KEY_PEER_PROPERTIES,
    STREAM_KEY_SASL_HANDSHAKE,
    STREAM_KEY_SASL_AUTHENTICATE,
    STREAM_KEY_TUNE,
    STREAM_KEY_OPEN,
    STREAM_KEY_CLOSE,
    STREAM_KEY_HEARTBEAT,
    STREAM_KEY_ROUTE,
    STREAM_KEY_PARTITIONS,
    STREAM_KEY_CONSUMER_UPDATE,
    STREAM_KEY_COMMAND_VERSIONS,
    STREAM_KEY_STREAM_STATS,
    STREAM_KEY_CREATE_SUPER_STREAM,
    STREAM_KEY_DELETE_SUPER_STREAM,
    STREAM_KEY_RESOLVE_OFFSET,
    STREAM_KEYS,
    STREAM_KEY_RESPONSE = 0x8000,  // This bit is added to the key of the request.
};

enum stream_code {
    STREAM_CODE_OK = 1,
    STREAM_CODE_NO_STREAM,
    STREAM_CODE_SUBSCRIPTION_EXISTS,
    STREAM_CODE_NO_SUBSCRIPTION,
    STREAM_CODE_STREAM_EXISTS,
    STREAM_CODE_NOT_AVAILABLE,
    STREAM_CODE_SASL_MECHANISM,
    STREAM_CODE_AUTHENTICATION_FAILURE,
    STREAM_CODE_SASL_ERROR,
    STREAM_CODE_SASL_CHALLENGE,
    STREAM_CODE_LOOPBACK_ONLY,
    STREAM_CODE_VHOST_ACCESS,
    STREAM_CODE_UNKNOWN_FRAME,
    STREAM_CODE_FRAME_TOO_LARGE,
    STREAM_CODE_INTERNAL_ERROR,
    STREAM_CODE_ACCESS_REFUSED,
    STREAM_CODE_PRECONDITION_FAILED,
    STREAM_CODE_NO_PUBLISHER,
    STREAM_CODE_NO_OFFSET,
    STREAM_CODE_CANNOT_CHANGE_MECHANISM,
    STREAM_CODE_CANNOT_CHANGE_USERNAME,
};

enum { STREAM_FRAME_SIZE_BYTES = 4 };

// Looks at the front of `input`. `size` is set as soon as the size field is complete, and is 0 before.
// Returns RC_OK if the whole frame is there, RC_MORE if it is not, and RC_TOO_LARGE if the size is above
// `size_max`.
MUST_USE enum rc stream_frame_peek(struct span input, uint32_t size_max, uint32_t *size);

// A string with a 16-bit length. The null string reads as empty.
struct span stream_frame_read_string(struct reader *r);

// Each of the three functions that begin a frame returns a position for stream_frame_end.
size_t stream_frame_begin(struct buf *b, uint16_t key, uint16_t version);
size_t stream_frame_begin_request(struct buf *b, enum stream_key key, uint32_t correlation);
size_t stream_frame_begin_response(struct buf *b, enum stream_key key, uint32_t correlation,
                                   enum stream_code code);
// `bytes_following` belong to the frame but are sent from elsewhere, such as a chunk in a file.
void stream_frame_end(struct buf *b, size_t at, size_t bytes_following);

// The string must be shorter than 32 KiB.
void stream_frame_put_string(struct buf *b, struct span text);
void stream_frame_put_pair(struct buf *b, const char *key, const char *value);
