// SPDX-License-Identifier: Apache-2.0
// The sockets of simulated clients (world.h). All callbacks come from one event, which serves the socket.
#include "tests/sim/node/parts.h"
#include <errno.h>
#include <stdlib.h>

#define CONNECT_NS (3 * SIM_S)
enum { READ_BYTES = 16 << 10 };

enum client_state {
    CLIENT_CONNECTING,
    CLIENT_OPEN,
    CLIENT_ENDED,    // The owner was told.
    CLIENT_CLOSING,  // The owner has left, and what it sent is still being written.
    CLIENT_GONE,     // The memory stays until the run ends, because events point to it.
};

struct world_socket {
    struct world *world;
    struct tcp_socket *tcp;
    struct tcp_watcher watcher;
    struct list link;
    const struct world_socket_handler *handler;
    void *ctx;
    enum client_state state;
    struct buf unsent;
    uint64_t bytes_per_s, read_at;  // It reads nothing before that time. A rate of 0 is no limit.
    bool is_reading, wants_shutdown, is_due, was_full;
};

static void serve(struct sim *sim, void *arg, uint64_t unused);

static void serve_soon(struct world_socket *s)
{
    if (!s->is_due) {
        s->is_due = true;
        sim_at(&s->world->sim, 0, serve, s, 0);
    }
}

static void on_ready(struct tcp_watcher *watcher)
{
    serve_soon(container_of(watcher, struct world_socket, watcher));
}

static bool may_read(const struct world_socket *s)
{
    return s->state == CLIENT_OPEN && s->is_reading && s->world->sim.now >= s->read_at;
}

void world_socket_set_read_rate(struct world_socket *s, uint64_t bytes_per_s)
{
    s->bytes_per_s = bytes_per_s;
}

static void watch(struct world_socket *s)
{
    const bool wants_input = may_read(s);
    const bool wants_room = s->state == CLIENT_CONNECTING || s->unsent.len > 0;
    const unsigned interest = (wants_input ? TCP_READABLE : 0) | (wants_room ? TCP_WRITABLE : 0);
    tcp_watch(s->tcp, interest ? &s->watcher : NULL, interest, NULL);
}

static void leave(struct world_socket *s, void (*how)(struct tcp_socket *tcp))
{
    assert(s->state != CLIENT_GONE);
    s->state = CLIENT_GONE;
    buf_deinit(&s->unsent);
    how(s->tcp);
}

static void write_unsent(struct world_socket *s)
{
    if (s->state == CLIENT_CONNECTING) {
        return;
    }
    const ssize_t sent = s->unsent.len > 0 ? tcp_send(s->tcp, buf_span(&s->unsent)) : 0;
    if (sent > 0) {
        buf_consume(&s->unsent, (size_t)sent);
    } else if (sent < 0 && sent != -EAGAIN) {
        s->unsent.len = 0;
    }
    s->was_full |= s->unsent.len > 0;
    if (s->unsent.len == 0 && s->wants_shutdown && !s->tcp->is_shut) {
        tcp_shutdown(s->tcp);
    }
}

static void end(struct world_socket *s, enum world_socket_end how)
{
    s->state = CLIENT_ENDED;
    s->handler->ended(s->ctx, how);
}

static void read_input(struct world_socket *s)
{
    uint8_t bytes[READ_BYTES];
    const ssize_t got = tcp_receive(s->tcp, bytes, sizeof(bytes), false);
    if (got > 0 && s->bytes_per_s > 0) {
        const uint64_t pause_ns = (uint64_t)got * SIM_S / s->bytes_per_s;
        s->read_at = s->world->sim.now + pause_ns;
        sim_at(&s->world->sim, pause_ns, serve, s, 0);
    }
    if (got > 0) {
        s->handler->received(s->ctx, span_of(bytes, (size_t)got));
    } else if (got != -EAGAIN) {
        end(s, s->tcp->is_fin_received ? WORLD_END_OF_INPUT : WORLD_RESET);
    }
}

static void finish_connecting(struct world_socket *s)
{
    if (s->tcp->peer) {
        s->state = CLIENT_OPEN;
        s->tcp->user_timeout_ns = 0;
        if (s->handler->connected) {
            s->handler->connected(s->ctx);
        }
    } else if (s->tcp->state == TCP_BROKEN) {
        end(s, WORLD_REFUSED);
    }
}

static void serve(struct sim *sim, void *arg, uint64_t unused)
{
    (void)sim;
    (void)unused;
    struct world_socket *s = arg;
    s->is_due = false;
    if (s->state == CLIENT_CONNECTING) {
        finish_connecting(s);
    }
    if (may_read(s)) {
        read_input(s);
    }
    if (s->state != CLIENT_GONE) {
        write_unsent(s);
    }
    if (s->state == CLIENT_OPEN && s->was_full && s->unsent.len == 0) {
        s->was_full = false;
        if (s->handler->drained && s->tcp->state == TCP_OPEN) {
            s->handler->drained(s->ctx);
        }
    }
    if (s->state == CLIENT_CLOSING && s->unsent.len == 0) {
        leave(s, tcp_close);
    } else if (s->state != CLIENT_GONE) {
        watch(s);
    }
}

struct world_socket *client_socket_open(struct world *w, uint32_t node, uint16_t port,
                                        const struct world_socket_handler *handler, void *ctx)
{
    struct world_socket *s = mem_alloc(sizeof(*s));
    *s = (struct world_socket){.world = w,
                               .tcp = tcp_create(w, NULL),
                               .watcher.notify = on_ready,
                               .handler = handler,
                               .ctx = ctx,
                               .is_reading = true};
    list_add_tail(&w->client_sockets, &s->link);
    s->tcp->user_timeout_ns = CONNECT_NS;
    const int result = tcp_connect(s->tcp, KERNEL_ADDRESS_BASE + node, port);
    assert(result == -EINPROGRESS);
    watch(s);
    return s;
}

struct world_socket *world_connect(struct world *w, uint32_t node, enum world_port port,
                                   const struct world_socket_handler *handler, void *ctx)
{
    return client_socket_open(w, node, (uint16_t)port, handler, ctx);
}

void world_socket_send(struct world_socket *s, struct span bytes)
{
    assert(s->state < CLIENT_CLOSING && !s->wants_shutdown);
    buf_span_bytes(&s->unsent, bytes);
    write_unsent(s);
    watch(s);
}

size_t world_socket_unsent(const struct world_socket *s)
{
    return s->unsent.len;
}

void world_socket_set_reading(struct world_socket *s, bool is_on)
{
    assert(s->state < CLIENT_CLOSING);
    s->is_reading = is_on;
    watch(s);
}

void world_socket_shutdown(struct world_socket *s)
{
    assert(s->state < CLIENT_CLOSING);
    s->wants_shutdown = true;
    write_unsent(s);
}

void world_socket_close(struct world_socket *s)
{
    assert(s->state < CLIENT_CLOSING);
    if (s->unsent.len == 0 || s->state == CLIENT_CONNECTING || tcp_bytes_len(&s->tcp->in) > 0) {
        leave(s, tcp_close);
        return;
    }
    s->state = CLIENT_CLOSING;
    watch(s);
}

void world_socket_kill(struct world_socket *s)
{
    leave(s, tcp_close);
}

void world_socket_reset(struct world_socket *s)
{
    leave(s, tcp_abort);
}

void world_socket_abandon(struct world_socket *s)
{
    leave(s, tcp_vanish);
}

bool world_has_closing_sockets(struct world *w)
{
    list_each(item, &w->client_sockets)
    {
        const struct world_socket *s = list_entry(item, struct world_socket, link);
        const struct tcp_socket *tcp = s->tcp;
        if (s->state >= CLIENT_CLOSING && tcp->state == TCP_OPEN && tcp->peer->owner == TCP_OWNED &&
            s->unsent.len + tcp_bytes_len(&tcp->out) > 0) {
            return true;
        }
    }
    return false;
}

void client_sockets_free(struct world *w)
{
    list_each(item, &w->client_sockets)
    {
        struct world_socket *s = list_entry(item, struct world_socket, link);
        buf_deinit(&s->unsent);
        free(s);
    }
}
