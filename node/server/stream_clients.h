// SPDX-License-Identifier: Apache-2.0
// Wires the stream protocol into a worker.
#pragma once
#include "node/protocol/stream/server.h"

struct node_worker;

// The worker's thread, once its broker, session service, stream service and sockets exist.
void stream_clients_attach(struct node_worker *w);
// For struct mgmt_config; `node` is the struct node. Both return NULL until that worker is attached.
struct stream_server *stream_clients_server_of(void *node, uint32_t worker);
