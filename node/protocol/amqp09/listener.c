// SPDX-License-Identifier: Apache-2.0
// Connects a connection (connection.h) to a client socket of the network layer.
#include "node/protocol/amqp09/listener.h"
#include "node/connection/client.h"
#include "node/protocol/amqp09/service.h"

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    return &amqp09_client_create(service, &connection_client_io, socket, peer)->conn;
}

static uint64_t flushed(void *service)
{
    const struct amqp09 *s = service;
    const bool has_work = !list_is_empty(&s->ready) || !list_is_empty(&s->graves);
    return has_work ? 0 : UINT64_MAX;
}

const struct protocol amqp09_protocol = {
    .name = "AMQP", .create = create, .flushed = flushed, CONNECTION_CLIENT_FUNCTIONS};
