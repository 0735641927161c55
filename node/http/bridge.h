// SPDX-License-Identifier: Apache-2.0
// What a server tells the bridge of a client's socket about the request on it. Each function accepts NULL,
// which stands for a client that has gone.
#pragma once
#include <stdint.h>

struct bridge;

enum bridge_phase {
    BRIDGE_IDLE,       // Between requests. The first byte of the next starts the deadline for its head.
    BRIDGE_WORKING,    // The node has the next move, so there is no deadline.
    BRIDGE_UPLOADING,  // The body of an accepted request arrives.
    BRIDGE_ENDING,     // A refused body is discarded, or the answer is sent.
};

// `bytes` are those to be sent or received in this phase, and set its deadline. A connection that is idle or
// ending may be closed to make room for a new one.
void bridge_enter(struct bridge *b, enum bridge_phase phase, uint64_t bytes);
// Whether the client has closed the connection, or its own side of it.
bool bridge_has_client_ended(const struct bridge *b);
// The request is answered without its body. What the client still sends is discarded for a while, because
// closing the socket would make most clients report a reset in place of the answer.
void bridge_discard_input(struct bridge *b);
