// SPDX-License-Identifier: Apache-2.0
// A protocol that copies bytes between a client and a socket pair. Each direction stops reading while its
// buffer is full, so a slow reader holds the writer back.
#include "node/net/relay.h"
#include "node/base/mem.h"
#include "node/base/transport.h"
#include "node/net/listener.h"
#include "node/net/socket_pool.h"
#include <stdlib.h>
#include <unistd.h>

enum {
    RELAY_BUFFER_BYTES = 64 << 10,
    RELAY_STALL_S = 60,  // A client that takes none of its output for this long is dropped.
};

struct relay {
    struct protocol protocol;
    struct endpoint endpoint;
    relay_adopt_fn *adopt;
    void *ctx;
    struct net_listener *listener;
    struct socket_pool *pool;
    uv_prepare_t before_wait;
    uv_idle_t stay_awake;
    uint8_t handles;  // Not yet closed.
};

struct relayed {
    struct client_socket *client;
    struct transport server;  // Our end of the pair; its fd is -1 if there is none.
    uv_poll_t poll;
    struct buf to_server;
    struct buf to_client;
    uint64_t stalled_at;  // Monotonic ns; UINT64_MAX while no output waits.
    bool is_client_done;  // The client has closed its side.
    bool is_server_done;
};

static void on_server(uv_poll_t *poll, int status, int events);

static void watch_server(struct relayed *c)
{
    const int events = (c->to_server.len > 0 ? UV_WRITABLE : 0) | (c->to_client.len == 0 ? UV_READABLE : 0);
    if (events == 0 || c->is_server_done) {
        uv_poll_stop(&c->poll);
    } else {
        uv_poll_start(&c->poll, events, on_server);
    }
}

static void write_to_server(struct relayed *c)
{
    const struct iovec iov = {c->to_server.ptr, c->to_server.len};
    size_t taken = 0;
    if (iov.iov_len > 0 && transport_writev(&c->server, &iov, 1, &taken) == RC_NOT_CONNECTED) {
        taken = iov.iov_len;  // The server reads no more, but its answer may still be waiting.
    }
    if (taken > 0) {
        buf_consume(&c->to_server, taken);
        buf_shrink(&c->to_server, 0);
    }
    if (c->to_server.len == 0 && c->is_client_done) {
        shutdown(c->server.fd, SHUT_WR);
    }
    client_socket_set_reading(c->client, c->to_server.len == 0);
}

static void restart_stall_clock(struct relayed *c)
{
    const uint64_t now = clock_mono_ns(env_system_clock());
    c->stalled_at = c->to_client.len > 0 ? now + RELAY_STALL_S * 1000000000ULL : UINT64_MAX;
}

static void read_from_server(struct relayed *c)
{
    size_t got = 0;
    buf_reserve(&c->to_client, RELAY_BUFFER_BYTES);
    const enum rc rc = transport_read(&c->server, c->to_client.ptr, RELAY_BUFFER_BYTES, &got);
    c->to_client.len = got;
    restart_stall_clock(c);
    client_socket_want_flush(c->client);
    if (rc == RC_NOT_CONNECTED) {
        c->is_server_done = true;
        client_socket_close(c->client, false);
    }
}

static void on_server(uv_poll_t *poll, int status, int events)
{
    struct relayed *c = container_of(poll, struct relayed, poll);
    if (status < 0 || (events & UV_WRITABLE)) {
        write_to_server(c);
    }
    if (c->to_client.len == 0) {
        read_from_server(c);
    }
    watch_server(c);
}

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct relay *r = service;
    struct relayed *c = mem_zalloc(sizeof(*c));
    c->client = socket;
    c->server.fd = -1;
    c->stalled_at = UINT64_MAX;
    int pair[2];
    if (peer->is_over_limit ||
        socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) != 0) {
        client_socket_close(socket, true);
        return c;
    }
    if (uv_poll_init(r->before_wait.loop, &c->poll, pair[0]) != 0) {
        close(pair[0]);
        close(pair[1]);
        client_socket_close(socket, true);
        return c;
    }
    transport_init_plain(&c->server, pair[0]);
    watch_server(c);
    r->adopt(r->ctx, pair[1], peer);
    return c;
}

static void on_relayed_closed(uv_handle_t *handle)
{
    free(container_of((uv_poll_t *)handle, struct relayed, poll));
}

static void destroy(void *connection)
{
    struct relayed *c = connection;
    buf_deinit(&c->to_server);
    buf_deinit(&c->to_client);
    if (c->server.fd < 0) {
        free(c);
        return;
    }
    uv_close((uv_handle_t *)&c->poll, on_relayed_closed);
    transport_close(&c->server);
}

static void input(void *connection, struct span bytes)
{
    struct relayed *c = connection;
    buf_span_bytes(&c->to_server, bytes);
    write_to_server(c);
    watch_server(c);
}

// After the client's last request the server still answers, and then closes.
static bool hangup(void *connection, enum hangup how)
{
    struct relayed *c = connection;
    if (how == HANGUP_END_OF_INPUT) {
        c->is_client_done = true;
        write_to_server(c);
    }
    return how != HANGUP_BROKEN;
}

static int output(void *connection, struct output_part *parts, int max)
{
    const struct relayed *c = connection;
    (void)max;
    parts[0] = (struct output_part){.ptr = c->to_client.ptr, .len = c->to_client.len};
    return c->to_client.len > 0;
}

static void output_taken(void *connection, size_t bytes)
{
    struct relayed *c = connection;
    buf_consume(&c->to_client, bytes);
    buf_shrink(&c->to_client, 0);
    restart_stall_clock(c);
    watch_server(c);
}

static bool has_output(const void *connection)
{
    return ((const struct relayed *)connection)->to_client.len > 0;
}

static uint64_t deadline(const void *connection)
{
    return ((const struct relayed *)connection)->stalled_at;
}

static void tick(void *connection)
{
    struct relayed *c = connection;
    if (clock_mono_ns(env_system_clock()) >= c->stalled_at) {
        client_socket_close(c->client, true);
    }
}

static void on_idle(uv_idle_t *idle)
{
    uv_idle_stop(idle);
}

static void before_wait(uv_prepare_t *prepare)
{
    struct relay *r = prepare->data;
    if (socket_pool_flush(r->pool) == 0) {
        uv_idle_start(&r->stay_awake, on_idle);
    }
}

static void on_accepted(void *ctx, const struct endpoint *endpoint, int fd)
{
    socket_pool_adopt(((struct relay *)ctx)->pool, endpoint, fd);
}

enum rc relay_open(uv_loop_t *loop, const struct endpoint *endpoint, const char *name, relay_adopt_fn *adopt,
                   void *ctx, struct relay **out, struct buf *error)
{
    struct relay *r = mem_alloc(sizeof(*r));
    *r = (struct relay){
        .protocol = {name, create, destroy, input, hangup, output, output_taken, has_output, deadline, tick,
                     NULL},
        .endpoint = *endpoint,
        .adopt = adopt,
        .ctx = ctx,
        .handles = 2,
    };
    r->endpoint.protocol = &r->protocol;
    const enum rc rc = net_listener_open(loop, &r->endpoint, on_accepted, r, &r->listener, error);
    if (rc != RC_OK) {
        free(r);
        return rc;
    }
    r->pool = socket_pool_create(loop, env_system_clock());
    socket_pool_serve(r->pool, &r->protocol, r);
    uv_prepare_init(loop, &r->before_wait);
    uv_idle_init(loop, &r->stay_awake);
    r->before_wait.data = r->stay_awake.data = r;
    uv_prepare_start(&r->before_wait, before_wait);
    *out = r;
    return RC_OK;
}

uint16_t relay_port(const struct relay *r)
{
    return net_listener_port(r->listener);
}

static void on_closed(uv_handle_t *handle)
{
    struct relay *r = handle->data;
    if (--r->handles == 0) {
        free(r);
    }
}

void relay_close(struct relay *r)
{
    net_listener_close(r->listener);
    socket_pool_destroy(r->pool);
    uv_close((uv_handle_t *)&r->before_wait, on_closed);
    uv_close((uv_handle_t *)&r->stay_awake, on_closed);
}
