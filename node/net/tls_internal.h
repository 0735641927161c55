// SPDX-License-Identifier: Apache-2.0
// What the tls_*.c files share.
#pragma once
#include "node/net/tls.h"
#include <openssl/ssl.h>

// Gives a new connection with the context's current certificates.
SSL *tls_context_connect(struct tls_context *c);
void tls_set_common_options(SSL_CTX *ctx);  // Those on which the transport relies.

// Turns a plain transport into a TLS one, and takes `ssl`, which may be NULL. If it returns false, the
// transport has failed. Otherwise the caller sets the connection's role.
MUST_USE bool tls_attach(struct transport *t, SSL *ssl);
SSL *tls_ssl_of(const struct transport *t);
// For a callback that ends the handshake: tls_failure will return a copy of `why`.
void tls_explain_failure(const SSL *ssl, const char *why);

// Gives the RFC 4514 form of a name.
char *tls_name_text(const X509_NAME *name);
int64_t tls_time_seconds(const ASN1_TIME *time);
bool tls_certificate_names_host(X509 *certificate, const char *host);
// The reason for the oldest error in OpenSSL's queue, which is then cleared. Never NULL.
const char *tls_take_error(void);
// Whether the context can speak TLS 1.3, which the host's openssl.cnf may have turned off.
bool tls_allows_version_1_3(SSL_CTX *ctx);
#define TLS_1_3_IS_OFF "this host's openssl.cnf turns off TLS 1.3 with MaxProtocol or Protocol"
