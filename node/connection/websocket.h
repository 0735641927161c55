// SPDX-License-Identifier: Apache-2.0
// The layer of an endpoint that has a WebSocket profile (node/net/websocket.h).
//
// Thread: the worker's.
#pragma once
#include "node/net/websocket.h"

// The socket pool must serve it with the worker's struct connection_set.
extern const struct protocol websocket_protocol;
