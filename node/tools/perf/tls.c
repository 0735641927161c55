// SPDX-License-Identifier: Apache-2.0
// TLS on a connection. The broker's certificate must be valid for the host in the URI.
#include "node/base/blocking_wait.h"
#include "node/base/mem.h"
#include "node/net/tls_socket.h"
#include "node/net/tls_system_trust.h"
#include "node/tools/perf/load_socket.h"
#include <arpa/inet.h>
#include <errno.h>
#include <openssl/err.h>
#include <stdlib.h>

// Returns NULL if no CA certificate can be read.
static SSL_CTX *context_for(const char *ca_file)
{
    static SSL_CTX *context;
    if (!context) {
        context = SSL_CTX_new(TLS_client_method());
        if (!context || !(ca_file ? SSL_CTX_load_verify_file(context, ca_file) == 1
                                  : tls_system_trust_load(SSL_CTX_get_cert_store(context)))) {
            SSL_CTX_free(context);
            return context = NULL;
        }
        SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    }
    return context;
}

// In TLS 1.3 that refusal arrives after the handshake, and TLS 1.2 has no alert of its own for it.
static void note_refusal(struct load_socket *s)
{
    const int reason = ERR_GET_REASON(ERR_peek_error());
    // A client knows the broker's signature algorithms only from its request for a certificate.
    const bool was_asked = SSL_get_sigalgs(s->tls->ssl, -1, NULL, NULL, NULL, NULL, NULL) > 0;
    s->lacks_certificate |= reason == SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED ||
                            (reason == SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE && was_asked);
}

// RFC 6066, section 3, forbids an address as the server name.
static bool name_server(SSL *ssl, const char *host)
{
    struct in6_addr address;
    return inet_pton(AF_INET, host, &address) == 1 || inet_pton(AF_INET6, host, &address) == 1 ||
           SSL_set_tlsext_host_name(ssl, (char *)host);
}

static bool shake_hands(struct load_socket *s, SSL *ssl)
{
    const uint64_t since_ms = blocking_now_ms();
    for (int result; (result = SSL_connect(ssl)) != 1;) {
        const int error = SSL_get_error(ssl, result);
        note_refusal(s);
        const struct pollfd p = {.fd = s->fd, .events = error == SSL_ERROR_WANT_WRITE ? POLLOUT : POLLIN};
        if ((error != SSL_ERROR_WANT_READ && error != SSL_ERROR_WANT_WRITE) ||
            !blocking_wait_patiently(p, since_ms,
                                     s->connect_limit_ms > 0 ? s->connect_limit_ms : UINT64_MAX)) {
            return false;
        }
    }
    return true;
}

void load_tls_start(struct load_socket *s, const char *host, const char *ca_file)
{
    SSL_CTX *context = context_for(ca_file);
    if (!context) {
        load_socket_fail(s, "no CA certificate can be read from %s",
                         ca_file ? ca_file : "the system's store");
        return;
    }
    SSL *ssl = SSL_new(context);
    s->tls = mem_zalloc(sizeof(*s->tls));
    if (!ssl || !tls_socket_init(s->tls, ssl, s->fd) || !SSL_set1_host(ssl, host) ||
        !name_server(ssl, host) || !shake_hands(s, ssl)) {
        const long verdict = ssl ? SSL_get_verify_result(ssl) : X509_V_OK;
        const char *why = verdict != X509_V_OK ? X509_verify_cert_error_string(verdict)
                                               : ERR_reason_error_string(ERR_get_error());
        load_socket_fail(s, "the TLS handshake failed: %s",
                         why ? why : "the connection was closed or stayed silent");
    }
}

static ssize_t outcome(size_t done, int error)
{
    if (done > 0) {
        return (ssize_t)done;
    }
    errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : ECONNRESET;
    return -1;
}

ssize_t load_tls_read(struct load_socket *s, uint8_t *to, size_t len)
{
    size_t got = 0;
    const int error = tls_socket_read(s->tls, to, len, &got);
    if (error == SSL_ERROR_SSL) {
        note_refusal(s);
    }
    return outcome(got, error);
}

bool load_tls_has_input(const struct load_socket *s)
{
    return s->tls && tls_socket_has_input(s->tls);
}

ssize_t load_tls_write(struct load_socket *s, const uint8_t *from, size_t len)
{
    size_t taken = 0;
    const int error = tls_socket_writev(s->tls, &(struct iovec){(void *)from, len}, 1, &taken);
    return outcome(taken, error);
}

void load_tls_end(struct load_socket *s)
{
    if (s->tls) {
        SSL_free(s->tls->ssl);
        tls_socket_deinit(s->tls);
        free(s->tls);
        s->tls = NULL;
    }
}
