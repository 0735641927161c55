// SPDX-License-Identifier: Apache-2.0
// The node's client listeners. Worker 0 accepts, and hands the sockets to the workers in turn.
#pragma once
#include "node/net/listener.h"
#include "node/protocol/registry.h"
#include <jansson.h>

struct node;
struct node_worker;

struct node_listener {
    struct endpoint endpoint;
    const char *protocol_name;  // As RabbitMQ lists it: "amqp", "amqp/ssl", "stream".
    const char *purpose;
    bool is_http;               // The HTTP thread has it, and not worker 0.
    bool is_optional;           // Nobody configured it, so the node goes on if its port is taken.
    bool is_skipped;            // That has happened.
    struct net_listener *open;  // Worker 0's; NULL while it is closed.
};

struct listeners {
    struct node_listener *all;
    uint32_t count;
    uint32_t reserved_files;  // Descriptors that clients cannot take.
    uint32_t next_worker;     // Worker 0's.
    struct quota sockets;
    struct quota connections[PROTOCOLS_MAX];  // On each protocol's ports, by its number.
    struct quota http_connections;
};

// Main thread, before the workers start. Builds the endpoints, and fails if a configured port is taken.
MUST_USE enum rc listeners_prepare(struct node *n, struct buf *error);
// Any thread. A new reference: [{"protocol", "interface", "port", "purpose"}].
json_t *listeners_json(void *node);

// These run on the HTTP thread.
void listeners_open_http(struct node *n, uv_loop_t *loop, listener_accepted_fn *accepted, void *ctx);
void listeners_stop_http(struct node *n);

// These run on the worker.
void listeners_open(struct node_worker *w);   // It takes clients from now on.
void listeners_stop(struct node_worker *w);   // It takes no new clients.
void listeners_close(struct node_worker *w);  // It also drops those that it has.
