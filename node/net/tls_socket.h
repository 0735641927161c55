// SPDX-License-Identifier: Apache-2.0
// The socket beneath an OpenSSL connection. It moves many records with one system call, where OpenSSL's own
// socket makes a call for each record of 16 KiB. An idle one holds no buffer.
//
// Owner thread: the connection's. The handshake, reads and writes return an SSL_ERROR_ code, and
// SSL_ERROR_SYSCALL comes with errno.
#pragma once
#include "node/base/buf.h"
#include <openssl/ssl.h>
#include <sys/uio.h>

struct tls_socket {
    SSL *ssl;  // Borrowed.
    int fd;
    struct buf in;         // Ciphertext that was received.
    size_t in_pos;         // OpenSSL has taken it up to here.
    size_t receive_bytes;  // The size of the next receive; 0 while none may be made.
    struct buf out;        // Ciphertext that was not sent yet,
    size_t out_pos;        // from here on.
    size_t encrypted;      // Bytes of plaintext that are encrypted, but were not reported as taken.
    bool is_gathering;     // OpenSSL's output goes to `out`.
    bool is_drained;       // The last receive did not fill its buffer.
    bool is_at_end;        // The other side has closed.
};

// Makes `ssl` read and write `fd` through `s`, which must not move. Returns false if OpenSSL fails.
MUST_USE bool tls_socket_init(struct tls_socket *s, SSL *ssl, int fd);
// Frees neither the connection nor the descriptor.
void tls_socket_deinit(struct tls_socket *s);

MUST_USE int tls_socket_handshake(struct tls_socket *s);
// Reads up to `len` bytes. There may be some in `*got` even if an error follows them.
MUST_USE int tls_socket_read(struct tls_socket *s, void *to, size_t len, size_t *got);
// Whether a read has something to work on that the descriptor will not announce.
bool tls_socket_has_input(const struct tls_socket *s);
// Writes from the front of the ranges. Bytes count as taken once the kernel has their ciphertext, and the
// next call must go on with the first byte that was not taken. What is kept meanwhile is the ciphertext of
// bytes that the caller still holds.
MUST_USE int tls_socket_writev(struct tls_socket *s, const struct iovec *iov, int count, size_t *taken);
