// SPDX-License-Identifier: Apache-2.0
// The addresses at which each node wants stream clients to connect. A node writes its own to the metadata
// store, under stream_endpoints/NODE, so that any node can answer Metadata without asking the others.
//
// Thread: the worker's. Each worker has its own copy, and worker 0 writes.
#pragma once
#include "metastore/metastore.h"
#include "node/net/protocol.h"

enum stream_endpoint_kind { STREAM_ENDPOINT_PLAIN, STREAM_ENDPOINT_TLS, STREAM_ENDPOINT_KINDS };

struct stream_endpoint {
    char host[256];
    uint16_t port;  // 0 if the node has no listener of this kind.
};

static inline enum stream_endpoint_kind stream_endpoint_kind_of(const struct client_peer *peer)
{
    return peer->tls ? STREAM_ENDPOINT_TLS : STREAM_ENDPOINT_PLAIN;
}

struct stream_endpoints;

// Subscribes to the metadata store. `node_name` is borrowed, and `own` is copied.
struct stream_endpoints *stream_endpoints_create(struct metastore *metastore, uint32_t worker,
                                                 const struct clock *clock, struct span node_name,
                                                 const struct stream_endpoint own[STREAM_ENDPOINT_KINDS]);
// Writes this node's record if the store has another one.
void stream_endpoints_turn(struct stream_endpoints *e);
uint64_t stream_endpoints_next(const struct stream_endpoints *e);

// Returns NULL if the node has no such listener, or has not told its address yet.
const struct stream_endpoint *stream_endpoints_find(const struct stream_endpoints *e, struct span node_name,
                                                    enum stream_endpoint_kind kind);
