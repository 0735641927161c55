// SPDX-License-Identifier: Apache-2.0
// A load client's socket and buffers. Every failure goes through on_failure, which decides whether the
// program ends, counts it or connects again.
#include "node/tools/perf/load_socket.h"
#include "node/base/blocking_wait.h"
#include "node/base/dial.h"
#include "node/base/env.h"
#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

enum { READ_BYTES = 256 << 10, READ_ALIGNMENT = 64, REASON_BYTES = 512 };

void load_socket_close(struct load_socket *s)
{
    load_tls_end(s);
    if (s->fd >= 0) {
        close(s->fd);
    }
    s->fd = -1;
    s->in.len = s->out.len = s->out_at = 0;
}

void load_socket_deinit(struct load_socket *s)
{
    load_socket_close(s);
    buf_deinit(&s->in);
    buf_deinit(&s->out);
}

void load_socket_fail(struct load_socket *s, const char *format, ...)
{
    if (s->fd < 0) {
        return;
    }
    char why[REASON_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(why, sizeof(why), format, args);
    va_end(args);
    if (s->lacks_certificate) {
        snprintf(why, sizeof(why),
                 "the broker demands a client certificate, which this program cannot present; "
                 "use a listener that needs none");
    }
    s->lacks_certificate = false;
    load_socket_close(s);
    s->on_failure(s, why);
}

static void fail_to_connect(struct load_socket *s, const char *reason)
{
    char why[REASON_BYTES];
    snprintf(why, sizeof(why), "cannot connect: %s", reason);
    load_socket_close(s);
    s->on_failure(s, why);
}

// Returns 0 or an errno. A limit of 0 leaves it to the system.
static int await_connection(int fd, uint32_t limit_ms)
{
    int error = ETIMEDOUT;
    if (blocking_wait_patiently((struct pollfd){.fd = fd, .events = POLLOUT}, blocking_now_ms(),
                                limit_ms > 0 ? limit_ms : UINT64_MAX)) {
        getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof(error)});
    }
    return error;
}

// Tries the host's addresses in turn.
static bool open_socket(struct load_socket *s, const char *host, const char *port, bool waits)
{
    s->fd = -1;
    struct addrinfo *found = NULL;
    const int rc = getaddrinfo(host, port, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found);
    if (rc != 0) {
        fail_to_connect(s, gai_strerror(rc));
        return false;
    }
    const uint32_t share_ms = dial_share_ms(s->connect_limit_ms > 0 ? s->connect_limit_ms : UINT64_MAX);
    int error = 0;
    for (const struct addrinfo *a = found; a && s->fd < 0; a = a->ai_next) {
        s->fd = socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
        error = s->fd >= 0 && connect(s->fd, a->ai_addr, a->ai_addrlen) == 0 ? 0 : errno;
        if (error == EINPROGRESS) {
            error = waits ? await_connection(s->fd, a->ai_next ? share_ms : s->connect_limit_ms) : 0;
        }
        if (error != 0) {
            load_socket_close(s);
        }
    }
    freeaddrinfo(found);
    if (s->fd < 0) {
        fail_to_connect(s, strerror(error));
        return false;
    }
    setsockopt(s->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    return true;
}

bool load_socket_connect(struct load_socket *s, const char *host, const char *port, bool is_tls,
                         const char *ca_file)
{
    if (open_socket(s, host, port, true) && is_tls) {
        load_tls_start(s, host, ca_file);
    }
    return s->fd >= 0;
}

void load_socket_begin_connect(struct load_socket *s, const char *host, const char *port)
{
    open_socket(s, host, port, false);
}

bool load_socket_finish_connect(struct load_socket *s)
{
    int error = 0;
    getsockopt(s->fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof(error)});
    if (error != 0) {
        fail_to_connect(s, strerror(error));
    }
    return error == 0;
}

// A large buffer from malloc begins 16 bytes into a page, and the kernel's data often begins at the start of
// one. Some AMD processors copy three times slower between two such addresses, and the tool would then
// measure itself. So the input begins at an aligned address.
static void pad_input(struct load_socket *s)
{
    buf_reserve(&s->in, READ_BYTES + READ_ALIGNMENT);
    s->in.len = s->in_at = -(uintptr_t)s->in.ptr % READ_ALIGNMENT;
}

ssize_t load_socket_receive(struct load_socket *s, uint8_t *to, size_t len)
{
    return s->tls ? load_tls_read(s, to, len) : read(s->fd, to, len);
}

static ssize_t read_more(struct load_socket *s)
{
    buf_reserve(&s->in, READ_BYTES);
    uint8_t *to = s->in.ptr + s->in.len;
    const size_t space = s->in.cap - s->in.len;
    const bool is_ahead = s->ahead_bytes > 0;
    const ssize_t got = is_ahead ? s->take_ahead(s->ahead_ctx, to, space) : load_socket_receive(s, to, space);
    s->ahead_bytes -= is_ahead && got > 0 ? (uint64_t)got : 0;
    s->in.len += got > 0 ? (size_t)got : 0;
    return got;
}

void load_socket_read(struct load_socket *s)
{
    if (s->in.len == 0) {
        pad_input(s);
    }
    const ssize_t got = read_more(s);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (got <= 0) {
        load_socket_fail(s, "%s", got == 0 ? "the broker closed the connection" : strerror(errno));
        return;
    }
    // An error behind the input comes again with the next read.
    while (s->ahead_bytes == 0 && load_tls_has_input(s) && read_more(s) > 0) {
    }
    s->read_ns = clock_mono_ns(env_system_clock());
    size_t at = s->in_at;
    for (size_t used = 1; used > 0; at += used) {
        used = s->read_frame(s->ctx, span_of(s->in.ptr + at, s->in.len - at));
        if (s->fd < 0) {
            return;
        }
    }
    if (at > s->in_at) {
        memmove(s->in.ptr + s->in_at, s->in.ptr + at, s->in.len - at);
        s->in.len -= at - s->in_at;
    }
}

void load_socket_write(struct load_socket *s)
{
    const size_t len = load_socket_unsent(s);
    if (len == 0 || s->fd < 0) {
        return;
    }
    const uint8_t *from = s->out.ptr + s->out_at;
    const ssize_t taken = s->tls ? load_tls_write(s, from, len) : send(s->fd, from, len, MSG_NOSIGNAL);
    if (taken < 0 && errno != EAGAIN && errno != EINTR) {
        const int error = errno;
        load_socket_read(s);  // The broker may have said why.
        load_socket_fail(s, "%s", strerror(error));
        return;
    }
    s->out_at += taken > 0 ? (size_t)taken : 0;
    if (s->out_at == s->out.len) {
        s->out.len = s->out_at = 0;
    }
}

bool load_socket_wait(struct load_socket *s, int limit_s)
{
    load_socket_write(s);
    if (s->fd >= 0 &&
        !blocking_wait_patiently(load_socket_poll(s), blocking_now_ms(), (uint64_t)limit_s * 1000)) {
        load_socket_fail(s, "the broker has not answered for %d s", limit_s);
    }
    if (s->fd >= 0) {
        load_socket_read(s);
    }
    return s->fd >= 0;
}
