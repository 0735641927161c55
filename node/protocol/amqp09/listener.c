// SPDX-License-Identifier: Apache-2.0
// Connects a connection (connection.h) to a client socket of the network layer.
#include "node/protocol/amqp09/listener.h"
#include "node/protocol/amqp09/connection.h"
#include "node/protocol/amqp09/service.h"

enum { OUTPUT_PARTS = 64 };

static void want_flush(void *socket)
{
    client_socket_want_flush(socket);
}

static void set_reading(void *socket, bool is_on)
{
    client_socket_set_reading(socket, is_on);
}

static void close_socket(void *socket, bool is_abrupt)
{
    client_socket_close(socket, is_abrupt);
}

static bool pass_on(void *socket)
{
    return client_socket_pass_on(socket);
}

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    const struct amqp09_io io = {
        .want_flush = want_flush, .set_reading = set_reading, .close = close_socket, .pass_on = pass_on, .ctx = socket};
    return amqp09_client_create(service, &io, peer);
}

static void destroy(void *connection)
{
    amqp09_client_destroy(connection);
}

static void input(void *connection, struct span bytes)
{
    amqp09_input(connection, bytes);
}

static bool hangup(void *connection, enum hangup how)
{
    return amqp09_hangup(connection, how);
}

static int output(void *connection, struct output_part *parts, int max)
{
    struct iovec iov[OUTPUT_PARTS];
    const int count = amqp09_output_parts(connection, iov, max < OUTPUT_PARTS ? max : OUTPUT_PARTS);
    for (int i = 0; i < count; i++) {
        parts[i] = (struct output_part){.ptr = iov[i].iov_base, .len = iov[i].iov_len};
    }
    return count;
}

static void output_taken(void *connection, size_t bytes)
{
    amqp09_output_taken(connection, bytes);
}

static bool has_output(const void *connection)
{
    const struct amqp09_client *c = connection;
    return !c->is_peer_gone && amqp09_output_waiting(c) > 0;
}

static uint64_t deadline(const void *connection)
{
    return amqp09_deadline(connection);
}

static void tick(void *connection)
{
    amqp09_tick(connection);
}

// Queues that learnt what was taken may have something to send or to propose, and paused input may go on.
static uint64_t flushed(void *service)
{
    const struct amqp09 *s = service;
    const bool has_work = !list_is_empty(&s->ready) || !list_is_empty(&s->resumed) || !list_is_empty(&s->graves) ||
                          (!list_is_empty(&s->starved) && !budget_is_spent(s->shared->budget, BUDGET_OUTPUT));
    return has_work ? 0 : queue_service_next(s->shared->queues);
}

const struct protocol amqp09_protocol = {
    .name = "AMQP",
    .create = create,
    .destroy = destroy,
    .input = input,
    .hangup = hangup,
    .output = output,
    .output_taken = output_taken,
    .has_output = has_output,
    .deadline = deadline,
    .tick = tick,
    .flushed = flushed,
};
