// SPDX-License-Identifier: Apache-2.0
// A load client's connection to a broker: its socket, its buffers and its TLS. It knows no protocol, and the
// caller runs the poll loop. warren-perf, warren-load and warren-ledger all use it.
#pragma once
#include "node/base/buf.h"
#include <poll.h>
#include <sys/types.h>

struct load_socket {
    // Handles the first frame of `input` and returns its size, or 0 if it is not whole. It may close the
    // socket.
    size_t (*read_frame)(void *ctx, struct span input);
    void *ctx;
    // Called when the connection has failed. The socket is closed by then.
    void (*on_failure)(struct load_socket *s, const char *why);
    unsigned connect_limit_ms;  // For load_socket_connect. 0 leaves it to the system.
    int fd;                     // -1 while there is no connection.
    struct tls_socket *tls;     // NULL for a plain connection.
    bool lacks_certificate;     // The broker has ended TLS because it got no client certificate.
    struct buf in, out;
    size_t in_at;      // The bytes of `in` that are only padding.
    size_t out_at;     // The bytes of `out` that have been written.
    uint64_t read_ns;  // The monotonic time of the last read.
    // So many bytes were put aside after load_socket_receive. Reads get them first, from `take_ahead`, which
    // behaves like read. The socket does not announce them.
    uint64_t ahead_bytes;
    ssize_t (*take_ahead)(void *ctx, uint8_t *to, size_t len);
    void *ahead_ctx;
};

// Connects, with TLS if `is_tls`, and returns when that is done or has failed. Without `ca_file` the broker's
// certificate is checked against the system's store. Later calls do not block.
bool load_socket_connect(struct load_socket *s, const char *host, const char *port, bool is_tls,
                         const char *ca_file);
// Connects without blocking. Once poll reports the socket, call load_socket_finish_connect.
void load_socket_begin_connect(struct load_socket *s, const char *host, const char *port);
bool load_socket_finish_connect(struct load_socket *s);

// Reads once, and handles every whole frame.
void load_socket_read(struct load_socket *s);
// Reads from the connection as read does, and handles nothing.
ssize_t load_socket_receive(struct load_socket *s, uint8_t *to, size_t len);
// Writes as much of the output as the socket takes.
void load_socket_write(struct load_socket *s);
// Writes, waits for the socket and reads once. Fails the connection after `limit_s` seconds without an event.
// Returns whether it is still open.
bool load_socket_wait(struct load_socket *s, int limit_s);

// Closes the socket and tells on_failure. It does nothing if the socket is closed already.
void load_socket_fail(struct load_socket *s, const char *format, ...) __attribute__((format(printf, 2, 3)));
// Drops what is in the buffers. The socket can connect again.
void load_socket_close(struct load_socket *s);
void load_socket_deinit(struct load_socket *s);

static inline size_t load_socket_unsent(const struct load_socket *s)
{
    return s->out.len - s->out_at;
}

static inline struct pollfd load_socket_poll(const struct load_socket *s)
{
    return (struct pollfd){.fd = s->fd, .events = load_socket_unsent(s) > 0 ? POLLIN | POLLOUT : POLLIN};
}

// tls.c, for load_socket.c. The first waits until the handshake has ended. The others behave like read and
// send, including errno.
void load_tls_start(struct load_socket *s, const char *host, const char *ca_file);
ssize_t load_tls_read(struct load_socket *s, uint8_t *to, size_t len);
bool load_tls_has_input(const struct load_socket *s);  // That the socket will not announce.
ssize_t load_tls_write(struct load_socket *s, const uint8_t *from, size_t len);
void load_tls_end(struct load_socket *s);
