// SPDX-License-Identifier: Apache-2.0
// WebSocket as a layer between a client socket and any protocol (docs/reference/websocket.md).
//
// The protocol's connection is created after the upgrade, and works as on a plain socket. It sees the payload
// of the client's messages as one stream of bytes. node/connection/websocket.c is the layer itself.
//
// Thread: the worker that the socket was given to.
#pragma once
#include "node/net/protocol.h"

// How one protocol uses WebSocket.
struct websocket_profile {
    const char *plugin;               // The listeners are open while it runs.
    const char *const *subprotocols;  // The preferred one first, up to a NULL.
    bool needs_subprotocol;           // A client that offers none of them gets 400.
    // The length of the first frame in the protocol's output, which then travels in a message of its own, as
    // text if possible. NULL: the protocol is binary, its output is cut anywhere, and text is refused.
    size_t (*frame_bytes)(struct span output);
    // With use_http_auth, this is called right after create(). The spans are borrowed, and have no `ptr` if
    // the request had no credentials.
    void (*take_http_login)(void *connection, struct span user, struct span password);
    // Whether the protocol has closed because the client broke it, which gives the status 1002. May be NULL.
    bool (*has_broken_protocol)(const void *connection);
};
