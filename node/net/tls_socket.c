// SPDX-License-Identifier: Apache-2.0
// A BIO that gathers records for sending, and receives many at once.
//
// OpenSSL still does all the work on records. Its read-ahead stays off, because it moves everything that it
// has read ahead once for each record.
#include "node/net/tls_socket.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include <errno.h>
#include <pthread.h>
#include <sys/socket.h>

enum {
    RECORD_BYTES = 16 << 10,
    RECORD_OVERHEAD_BYTES = 128,  // More than any cipher suite adds. It only sizes buffers.
    RECORD_WIRE_BYTES = RECORD_BYTES + RECORD_OVERHEAD_BYTES,
    BATCH_RECORDS = 16,  // Of one system call. They stay in the second-level cache.
};

static bool is_temporary(int error)
{
    return error == EAGAIN || error == EINTR;
}

// The room for the records of `bytes` of plaintext, but at most for one batch.
static size_t wire_bytes(size_t bytes)
{
    return min_size(bytes / RECORD_BYTES + 1, BATCH_RECORDS) * RECORD_WIRE_BYTES;
}

// ---- the BIO ----

// Returns like recv.
static ssize_t receive(struct tls_socket *s)
{
    assert(s->in_pos == s->in.len);
    if (s->receive_bytes == 0) {
        errno = EAGAIN;
        return -1;
    }
    if (s->in.cap < s->receive_bytes) {
        buf_deinit(&s->in);
        s->in = (struct buf){.ptr = mem_alloc(s->receive_bytes), .cap = s->receive_bytes};
    }
    const ssize_t n = recv(s->fd, s->in.ptr, s->receive_bytes, 0);
    s->in_pos = 0;
    s->in.len = n > 0 ? (size_t)n : 0;
    s->is_drained = s->in.len < s->receive_bytes;
    s->is_at_end = n == 0;
    return n;
}

static int bio_read(BIO *bio, char *to, size_t len, size_t *got)
{
    struct tls_socket *s = BIO_get_data(bio);
    BIO_clear_retry_flags(bio);
    *got = 0;
    if (s->in_pos == s->in.len) {
        const ssize_t n = receive(s);
        if (n < 0 && is_temporary(errno)) {
            BIO_set_retry_read(bio);
        }
        if (n <= 0) {
            return 0;
        }
    }
    *got = min_size(len, s->in.len - s->in_pos);
    memcpy(to, s->in.ptr + s->in_pos, *got);
    s->in_pos += *got;
    return 1;
}

// Sends what is left of `out`. If it returns false, errno says why some is still left.
static bool send_gathered(struct tls_socket *s)
{
    if (s->out_pos < s->out.len) {
        const ssize_t n = send(s->fd, s->out.ptr + s->out_pos, s->out.len - s->out_pos, MSG_NOSIGNAL);
        if (n < 0) {
            return false;
        }
        s->out_pos += (size_t)n;
        if (s->out_pos < s->out.len) {
            errno = EAGAIN;
            return false;
        }
    }
    s->out.len = s->out_pos = 0;
    return true;
}

// The handshake and alerts go out at once, behind the records that are waiting.
static int bio_write(BIO *bio, const char *bytes, size_t len, size_t *written)
{
    struct tls_socket *s = BIO_get_data(bio);
    BIO_clear_retry_flags(bio);
    if (s->is_gathering) {
        buf_bytes(&s->out, bytes, len);
        *written = len;
        return 1;
    }
    const ssize_t n = send_gathered(s) ? send(s->fd, bytes, len, MSG_NOSIGNAL) : -1;
    if (n < 0 && is_temporary(errno)) {
        BIO_set_retry_write(bio);
    }
    *written = n > 0 ? (size_t)n : 0;
    return n > 0;
}

static long bio_control(BIO *bio, int command, long number, void *pointer)
{
    (void)number;
    (void)pointer;
    if (command == BIO_CTRL_EOF) {
        return ((const struct tls_socket *)BIO_get_data(bio))->is_at_end;
    }
    return command == BIO_CTRL_FLUSH;
}

// It never changes once it is made.
static BIO_METHOD *method;

static void make_method(void)
{
    method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "batching socket");
    if (method) {
        BIO_meth_set_read_ex(method, bio_read);
        BIO_meth_set_write_ex(method, bio_write);
        BIO_meth_set_ctrl(method, bio_control);
    }
}

bool tls_socket_init(struct tls_socket *s, SSL *ssl, int fd)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    *s = (struct tls_socket){.ssl = ssl, .fd = fd, .receive_bytes = RECORD_WIRE_BYTES};
    pthread_once(&once, make_method);
    BIO *bio = method ? BIO_new(method) : NULL;
    if (!bio) {
        return false;
    }
    BIO_set_data(bio, s);
    BIO_set_init(bio, 1);
    SSL_set_bio(ssl, bio, bio);
    return true;
}

void tls_socket_deinit(struct tls_socket *s)
{
    buf_deinit(&s->in);
    buf_deinit(&s->out);
}

// Frees what `b` has beyond the bytes from `*pos` on, unless that is little. It keeps errno.
static void keep_rest(struct buf *b, size_t *pos)
{
    const size_t len = b->len - *pos;
    if (len > b->cap / 2) {
        return;
    }
    const int error = errno;
    struct buf rest = {0};
    if (len > 0) {
        rest = (struct buf){.ptr = memcpy(mem_alloc(len), b->ptr + *pos, len), .len = len, .cap = len};
    }
    buf_deinit(b);
    *b = rest;
    *pos = 0;
    errno = error;
}

int tls_socket_handshake(struct tls_socket *s)
{
    const int result = SSL_do_handshake(s->ssl);
    const int error = result == 1 ? SSL_ERROR_NONE : SSL_get_error(s->ssl, result);
    keep_rest(&s->in, &s->in_pos);
    return error;
}

// ---- reading ----

bool tls_socket_has_input(const struct tls_socket *s)
{
    return s->in_pos < s->in.len || SSL_pending(s->ssl) > 0;
}

int tls_socket_read(struct tls_socket *s, void *to, size_t len, size_t *got)
{
    int error = SSL_ERROR_NONE;
    *got = 0;
    s->is_drained = false;
    while (error == SSL_ERROR_NONE && *got < len) {
        // Once the socket has been emptied, the poll tells if more has come.
        const bool is_done_receiving = *got > 0 && s->is_drained;
        if (is_done_receiving && !tls_socket_has_input(s)) {
            break;
        }
        s->receive_bytes = is_done_receiving ? 0 : wire_bytes(len - *got);
        size_t n = 0;
        const int result = SSL_read_ex(s->ssl, (uint8_t *)to + *got, len - *got, &n);
        error = result == 1 ? SSL_ERROR_NONE : SSL_get_error(s->ssl, result);
        *got += n;
    }
    s->receive_bytes = RECORD_WIRE_BYTES;
    keep_rest(&s->in, &s->in_pos);
    return error;
}

// ---- writing ----

// The plaintext that is still to be written.
struct ranges {
    const struct iovec *iov;
    size_t at;    // In iov[0].
    size_t left;  // In all of them.
};

// Gives the next bytes that lie in one piece, at most `most`, and moves behind them.
static struct span ranges_take(struct ranges *r, size_t most)
{
    assert(r->left > 0);
    while (r->at == r->iov->iov_len) {
        r->iov++;
        r->at = 0;
    }
    const struct span piece =
        span_of((const uint8_t *)r->iov->iov_base + r->at, min_size(most, r->iov->iov_len - r->at));
    r->at += piece.len;
    r->left -= piece.len;
    return piece;
}

// Small pieces are joined into a full record.
static int encrypt_record(struct tls_socket *s, struct ranges *r)
{
    uint8_t joined[RECORD_BYTES];
    const size_t len = min_size(r->left, RECORD_BYTES);
    struct span record = ranges_take(r, len);
    if (record.len < len) {
        memcpy(joined, record.ptr, record.len);
        for (size_t at = record.len; at < len; at += record.len) {
            record = ranges_take(r, len - at);
            memcpy(joined + at, record.ptr, record.len);
        }
        record = span_of(joined, len);
    }
    size_t written = 0;
    const int result = SSL_write_ex(s->ssl, record.ptr, record.len, &written);
    if (result != 1) {
        return SSL_get_error(s->ssl, result);
    }
    assert(written == len);
    s->encrypted += len;
    return SSL_ERROR_NONE;
}

static int encrypt_batch(struct tls_socket *s, struct ranges *r)
{
    const size_t room = wire_bytes(r->left);
    if (s->out.cap < room) {
        buf_deinit(&s->out);
        s->out = (struct buf){.ptr = mem_alloc(room), .cap = room};
    }
    int error = SSL_ERROR_NONE;
    s->is_gathering = true;
    for (int i = 0; i < BATCH_RECORDS && r->left > 0 && error == SSL_ERROR_NONE; i++) {
        error = encrypt_record(s, r);
    }
    s->is_gathering = false;
    return error;
}

// How many of the encrypted bytes count as taken. Ciphertext is longer than its plaintext, so the count is
// never too high, and a slow reader's progress shows before a whole batch has gone.
static size_t sent_plaintext(const struct tls_socket *s)
{
    const size_t unsent = s->out.len - s->out_pos;
    return s->encrypted > unsent ? s->encrypted - unsent : 0;
}

int tls_socket_writev(struct tls_socket *s, const struct iovec *iov, int count, size_t *taken)
{
    struct ranges r = {.iov = iov};
    for (int i = 0; i < count; i++) {
        r.left += iov[i].iov_len;
    }
    const size_t offered = r.left;
    for (size_t skip = min_size(s->encrypted, offered); skip > 0;) {
        skip -= ranges_take(&r, skip).len;
    }
    int error = SSL_ERROR_NONE;
    *taken = 0;
    while (error == SSL_ERROR_NONE) {
        if (!send_gathered(s)) {
            error = is_temporary(errno) ? SSL_ERROR_WANT_WRITE : SSL_ERROR_SYSCALL;
        }
        const size_t sent = min_size(sent_plaintext(s), offered - *taken);
        s->encrypted -= sent;
        *taken += sent;
        if (error != SSL_ERROR_NONE || r.left == 0) {
            break;
        }
        error = encrypt_batch(s, &r);
    }
    keep_rest(&s->out, &s->out_pos);
    return error;
}
