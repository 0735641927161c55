// SPDX-License-Identifier: Apache-2.0
// The AMQP 0-9-1 client of warren-perf, warren-load and warren-ledger. It logs in, opens one channel and
// turns frames into calls. It never blocks. A close by the broker, a cancelled consumer and a frame that is
// out of place all fail the socket. The caller writes other methods to the socket's output with the codec.
#pragma once
#include "node/tools/perf/load_socket.h"
#include "proto/amqp09/method.h"

enum { AMQP_CLIENT_CHANNEL = 1, AMQP_CLIENT_FRAME_MAX = 131072 };

struct amqp_client;

// A piece of a message's body. An empty body has one empty piece.
struct amqp_client_piece {
    struct span bytes;
    uint64_t at, body_size;
    bool is_last;
};

struct amqp_client_handlers {
    // Every method that the client does not handle itself. The first is channel.open-ok.
    void (*on_method)(struct amqp_client *a, const struct amqp_method *m);
    void (*on_confirm)(struct amqp_client *a, uint64_t tag, bool is_multiple, bool is_accepted);
    // The body of the basic.deliver, basic.get-ok or basic.return that on_method was given last.
    void (*on_body)(struct amqp_client *a, const struct amqp_client_piece *piece);
};

struct amqp_client_login {
    const char *product, *user, *password, *vhost;  // Borrowed until the channel is open.
    uint16_t heartbeat_s;                           // The caller sends the heartbeats.
    bool wants_blocked;                             // Whether to be sent connection.blocked.
};

struct amqp_client {
    struct load_socket *socket;
    const struct amqp_client_handlers *handlers;
    struct amqp_client_login login;
    uint32_t frame_max;  // As negotiated.
    bool is_open;        // The channel has been opened.
    enum { AMQP_CLIENT_AT_METHOD, AMQP_CLIENT_AT_HEADER, AMQP_CLIENT_AT_BODY } expected;
    uint64_t body_at, body_size;
};

// Begins the handshake on a socket that has connected, and takes over its input.
void amqp_client_start(struct amqp_client *a, struct load_socket *socket,
                       const struct amqp_client_login *login, const struct amqp_client_handlers *handlers);
// `properties` are encoded.
void amqp_client_publish(struct amqp_client *a, const struct amqp_basic_publish *method,
                         struct span properties, struct span body);
// A `prefetch` of 0 means no limit.
void amqp_client_set_prefetch(struct amqp_client *a, uint16_t prefetch);
void amqp_client_ack(struct amqp_client *a, uint64_t tag, bool is_multiple);
// The broker answers with connection.close-ok.
void amqp_client_close(struct amqp_client *a);
