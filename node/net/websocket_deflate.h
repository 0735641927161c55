// SPDX-License-Identifier: Apache-2.0
// The extension permessage-deflate of WebSocket (RFC 7692), with zlib. Each object belongs to one thread.
//
// Neither side keeps its context between messages, so an idle connection holds no memory for compression.
#pragma once
#include "node/base/buf.h"

// What an inflater holds, and the most that deflate expands a byte to.
enum { WEBSOCKET_INFLATER_BYTES = 40 << 10, WEBSOCKET_EXPANSION_MAX = 1032 };

struct websocket_inflater;
struct websocket_inflater *websocket_inflater_create(void);
void websocket_inflater_destroy(struct websocket_inflater *z);  // `z` may be NULL.
// Appends all that the next piece of a message expands to. Returns false if the data is not valid.
MUST_USE bool websocket_inflate(struct websocket_inflater *z, struct span piece, struct buf *to);
// The same for the end of the message. The inflater is then ready for the next one.
MUST_USE bool websocket_inflate_end(struct websocket_inflater *z, struct buf *to);

// One for all connections of a worker.
struct websocket_deflater;
struct websocket_deflater *websocket_deflater_create(void);
void websocket_deflater_destroy(struct websocket_deflater *z);  // `z` may be NULL.
// Returns the compressed message, which is valid until the next call. It is empty if the message is to be
// sent as it is: it is short, does not shrink, or would take more than the worker's time for compression.
struct span websocket_deflate(struct websocket_deflater *z, struct span message, uint64_t now_ns);
