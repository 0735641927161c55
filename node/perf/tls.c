// SPDX-License-Identifier: Apache-2.0
// TLS on a connection. The broker's certificate must be valid for the host in the URI.
#include "node/perf/load_socket.h"
#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

enum { RECORD_BYTES = 16384 };

// Returns NULL if no CA certificate can be read.
static SSL_CTX *context_for(const char *ca_file)
{
    static SSL_CTX *context;
    if (!context) {
        context = SSL_CTX_new(TLS_client_method());
        if (!context || (ca_file ? SSL_CTX_load_verify_file(context, ca_file)
                                 : SSL_CTX_set_default_verify_paths(context)) != 1) {
            SSL_CTX_free(context);
            return context = NULL;
        }
        SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
        SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    }
    return context;
}

void load_tls_start(struct load_socket *s, const char *host, const char *ca_file)
{
    SSL_CTX *context = context_for(ca_file);
    if (!context) {
        load_socket_fail(s, "no CA certificate can be read from %s",
                         ca_file ? ca_file : "the system's store");
        return;
    }
    s->tls = SSL_new(context);
    if (!s->tls || !SSL_set_fd(s->tls, s->fd) || !SSL_set1_host(s->tls, host) ||
        !SSL_set_tlsext_host_name(s->tls, (char *)host) || SSL_connect(s->tls) != 1) {
        const long verdict = s->tls ? SSL_get_verify_result(s->tls) : X509_V_OK;
        const char *why = verdict != X509_V_OK ? X509_verify_cert_error_string(verdict)
                                               : ERR_reason_error_string(ERR_get_error());
        load_socket_fail(s, "the TLS handshake failed: %s", why ? why : "the connection was closed");
    }
}

static ssize_t outcome(struct load_socket *s, size_t done, int rc)
{
    if (done > 0) {
        return (ssize_t)done;
    }
    const int error = SSL_get_error(s->tls, rc);
    errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : ECONNRESET;
    return -1;
}

// Only whole records are read, because the socket does not announce the rest of one.
ssize_t load_tls_read(struct load_socket *s, uint8_t *to, size_t len)
{
    size_t done = 0;
    int rc = 1;
    while (len - done >= RECORD_BYTES && (rc = SSL_read(s->tls, to + done, RECORD_BYTES)) > 0) {
        done += (size_t)rc;
    }
    return outcome(s, done, rc);
}

ssize_t load_tls_write(struct load_socket *s, const uint8_t *from, size_t len)
{
    size_t done = 0, taken = 0;
    while (done < len && SSL_write_ex(s->tls, from + done, len - done, &taken) == 1) {
        done += taken;
    }
    return outcome(s, done, 0);
}

void load_tls_end(struct load_socket *s)
{
    SSL_free(s->tls);
    s->tls = NULL;
}
