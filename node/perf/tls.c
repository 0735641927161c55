// SPDX-License-Identifier: Apache-2.0
// TLS on a connection. The broker's certificate must be valid for the host in the URI.
#include "node/perf/perf.h"
#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>

enum { RECORD_BYTES = 16384 };

static SSL_CTX *context_for(const struct perf_client *c)
{
    static SSL_CTX *context;
    if (!context) {
        const char *ca_file = c->run->options->ca_file;
        context = SSL_CTX_new(TLS_client_method());
        if (!context || (ca_file ? SSL_CTX_load_verify_file(context, ca_file)
                                 : SSL_CTX_set_default_verify_paths(context)) != 1) {
            perf_fail(c, "no CA certificate can be read from %s", ca_file ? ca_file : "the system's store");
        }
        SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
        SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    }
    return context;
}

void perf_tls_start(struct perf_client *c)
{
    c->tls = SSL_new(context_for(c));
    if (!c->tls || !SSL_set_fd(c->tls, c->fd) || !SSL_set1_host(c->tls, c->uri->host) ||
        !SSL_set_tlsext_host_name(c->tls, (char *)c->uri->host) || SSL_connect(c->tls) != 1) {
        const long verdict = c->tls ? SSL_get_verify_result(c->tls) : X509_V_OK;
        const char *why = verdict != X509_V_OK ? X509_verify_cert_error_string(verdict)
                                               : ERR_reason_error_string(ERR_get_error());
        perf_fail(c, "the TLS handshake failed: %s", why ? why : "the connection was closed");
    }
}

static ssize_t outcome(struct perf_client *c, size_t done, int rc)
{
    if (done > 0) {
        return (ssize_t)done;
    }
    const int error = SSL_get_error(c->tls, rc);
    errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : ECONNRESET;
    return -1;
}

// Only whole records are read, because the socket does not announce the rest of one.
ssize_t perf_tls_read(struct perf_client *c, uint8_t *to, size_t len)
{
    size_t done = 0;
    int rc = 1;
    while (len - done >= RECORD_BYTES && (rc = SSL_read(c->tls, to + done, RECORD_BYTES)) > 0) {
        done += (size_t)rc;
    }
    return outcome(c, done, rc);
}

ssize_t perf_tls_write(struct perf_client *c, const uint8_t *from, size_t len)
{
    size_t done = 0, taken = 0;
    while (done < len && SSL_write_ex(c->tls, from + done, len - done, &taken) == 1) {
        done += taken;
    }
    return outcome(c, done, 0);
}

void perf_tls_end(struct perf_client *c)
{
    SSL_free(c->tls);
}
