// SPDX-License-Identifier: Apache-2.0
// Opaque messages between the workers of a cluster about one stream, for coordination that the stream's log
// does not record, such as the choice of a single active consumer. Threads are as in stream.h.
//
// Messages from one worker to another arrive in order. Some may be lost, but then `reset` is called at both
// ends before any later one arrives.
#pragma once
#include "node/queue/stream/stream.h"

enum { STREAM_OWNER = UINT8_MAX };  // As a worker: the one that runs the stream's replica on that node.

struct stream_address {
    uint32_t node;
    uint8_t worker;
};

struct stream_relay {
    void (*received)(void *ctx, uint64_t stream, struct stream_address from, struct span payload);
    // Messages to or from `node` may have been lost, or the node became reachable or unreachable.
    void (*reset)(void *ctx, uint32_t node, bool is_alive);
    void *ctx;
};

// A service has one listener. It is copied; NULL removes it.
void stream_relay_listen(struct stream_service *s, const struct stream_relay *relay);
// Copies the payload. The destination may be this worker.
void stream_relay_send(struct stream_service *s, uint64_t stream, struct stream_address to,
                       struct span payload);
