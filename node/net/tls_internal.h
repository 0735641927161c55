// SPDX-License-Identifier: Apache-2.0
// What the tls_*.c files share.
#pragma once
#include "node/net/tls.h"
#include <openssl/ssl.h>

// Gives a new connection with the context's current certificates.
SSL *tls_context_connect(struct tls_context *c);
SSL *tls_ssl_of(const struct transport *t);

// Gives the RFC 4514 form of a name.
char *tls_name_text(const X509_NAME *name);
int64_t tls_time_seconds(const ASN1_TIME *time);
bool tls_certificate_names_host(X509 *certificate, const char *host);
// The reason for the oldest error in OpenSSL's queue, which is then cleared. Never NULL.
const char *tls_take_error(void);
