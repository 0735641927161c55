// SPDX-License-Identifier: Apache-2.0
// One connection's socket and buffers, for either protocol.
#include "node/base/env.h"
#include "node/perf/perf.h"
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { READ_BYTES = 256 << 10, ANSWER_S = 30 };

void perf_fail(const struct perf_client *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    fprintf(stderr, "warren-perf: %s port %s: ", c->uri->host, c->uri->port);
    vfprintf(stderr, format, args);
    va_end(args);
    fputc('\n', stderr);
    exit(1);
}

uint64_t perf_now(void)
{
    return clock_mono_ns(env_system_clock());
}

void perf_connect(struct perf_client *c)
{
    struct addrinfo *found = NULL;
    const int rc =
        getaddrinfo(c->uri->host, c->uri->port, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found);
    if (rc != 0) {
        perf_fail(c, "%s", gai_strerror(rc));
    }
    int error = 0;
    c->fd = -1;
    for (const struct addrinfo *a = found; a && c->fd < 0; a = a->ai_next) {
        c->fd = socket(a->ai_family, SOCK_STREAM, 0);
        error = errno;
        if (c->fd >= 0 && connect(c->fd, a->ai_addr, a->ai_addrlen) != 0) {
            error = errno;
            close(c->fd);
            c->fd = -1;
        }
    }
    freeaddrinfo(found);
    if (c->fd < 0) {
        perf_fail(c, "cannot connect: %s", strerror(error));
    }
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (c->uri->is_tls) {
        perf_tls_start(c);
    }
    fcntl(c->fd, F_SETFL, O_NONBLOCK);
    c->run->options->protocol->log_in(c);
}

void perf_disconnect(struct perf_client *c)
{
    c->is_closing = true;
    c->run->options->protocol->log_out(c);
    perf_tls_end(c);
    close(c->fd);
    buf_deinit(&c->in);
    buf_deinit(&c->out);
    free(c->sent_at);
}

void perf_read(struct perf_client *c)
{
    buf_reserve(&c->in, READ_BYTES);
    uint8_t *to = c->in.ptr + c->in.len;
    const size_t space = c->in.cap - c->in.len;
    const ssize_t got = c->tls ? perf_tls_read(c, to, space) : read(c->fd, to, space);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (got <= 0) {
        perf_fail(c, "%s", got == 0 ? "the broker closed the connection" : strerror(errno));
    }
    c->in.len += (size_t)got;
    c->run->now_ns = perf_now();
    size_t at = 0;
    for (size_t used = 1; used > 0; at += used) {
        used = c->run->options->protocol->read_frame(c, span_of(c->in.ptr + at, c->in.len - at));
    }
    buf_consume(&c->in, at);
}

void perf_write(struct perf_client *c)
{
    if (c->out.len == 0) {
        return;
    }
    const uint8_t *from = c->out.ptr + c->out_at;
    const size_t len = c->out.len - c->out_at;
    const ssize_t taken = c->tls ? perf_tls_write(c, from, len) : write(c->fd, from, len);
    if (taken < 0 && errno != EAGAIN && errno != EINTR) {
        const int error = errno;
        perf_read(c);  // The broker may have said why.
        perf_fail(c, "%s", strerror(error));
    }
    c->out_at += taken > 0 ? (size_t)taken : 0;
    if (c->out_at == c->out.len) {
        c->out.len = c->out_at = 0;
    }
}

void perf_await(struct perf_client *c, uint32_t id)
{
    for (c->awaited = id; c->awaited != 0; perf_read(c)) {
        perf_write(c);
        struct pollfd p = {.fd = c->fd, .events = c->out.len ? POLLIN | POLLOUT : POLLIN};
        if (poll(&p, 1, ANSWER_S * 1000) == 0) {
            perf_fail(c, "the broker has not answered for %d s", ANSWER_S);
        }
    }
}
