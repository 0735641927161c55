// SPDX-License-Identifier: Apache-2.0
// OpenSSL takes an external pre-shared key in the shape of a session to be resumed.
//
// Neither side can complete a handshake without the key: the server has no certificate to fall back on, and
// the client refuses every certificate. A key's identity travels in the clear, so it is derived from the
// secret and names nothing. The client sends no server name either.
#include "node/net/tls_secret.h"
#include "node/base/mem.h"
#include "node/net/tls_internal.h"
#include <openssl/core_names.h>
#include <openssl/kdf.h>

enum { KEY_BYTES = 32, IDENTITY_BYTES = 16 };

// A pre-shared key belongs to one hash function, so there is one suite. Every TLS 1.3 library has this one.
static const char suite_name[] = "TLS_AES_128_GCM_SHA256";
static const uint8_t suite_id[] = {0x13, 0x01};

struct shared_key {
    uint8_t bytes[KEY_BYTES];
    char identity[2 * IDENTITY_BYTES + 1];  // Hexadecimal.
};

struct tls_secret {
    SSL_CTX *ctx;
    struct shared_key keys[2];
    uint32_t keys_count;
};

// ---- Keys ----

// HKDF with SHA-256 and no salt (RFC 5869).
static bool derive(const char *secret, const char *label, uint8_t *out, size_t len)
{
    const OSSL_PARAM parameters[] = {
        OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, (char *)"SHA256", 0),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, (void *)secret, strlen(secret)),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_INFO, (void *)label, strlen(label)),
        OSSL_PARAM_construct_end(),
    };
    EVP_KDF *kdf = EVP_KDF_fetch(NULL, "HKDF", NULL);
    EVP_KDF_CTX *ctx = kdf ? EVP_KDF_CTX_new(kdf) : NULL;
    const bool is_derived = ctx && EVP_KDF_derive(ctx, out, len, parameters) == 1;
    EVP_KDF_CTX_free(ctx);
    EVP_KDF_free(kdf);
    return is_derived;
}

static bool add_key(struct tls_secret *s, const char *secret)
{
    struct shared_key *key = &s->keys[s->keys_count++];
    uint8_t identity[IDENTITY_BYTES];
    return derive(secret, "warren cluster tls key", key->bytes, sizeof(key->bytes)) &&
           derive(secret, "warren cluster tls identity", identity, sizeof(identity)) &&
           OPENSSL_buf2hexstr_ex(key->identity, sizeof(key->identity), NULL, identity, sizeof(identity),
                                 '\0') == 1;
}

static const struct tls_secret *secret_of(const SSL *ssl)
{
    return SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
}

// Gives a new session for each handshake, because OpenSSL changes it. NULL if that fails.
static SSL_SESSION *session_with(SSL *ssl, const struct shared_key *key)
{
    const SSL_CIPHER *suite = SSL_CIPHER_find(ssl, suite_id);
    SSL_SESSION *session = SSL_SESSION_new();
    if (!suite || !session || SSL_SESSION_set1_master_key(session, key->bytes, sizeof(key->bytes)) != 1 ||
        SSL_SESSION_set_cipher(session, suite) != 1 ||
        SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) != 1) {
        SSL_SESSION_free(session);
        return NULL;
    }
    return session;
}

// ---- The server ----

static int require_key(SSL *ssl, int *alert, void *ctx)
{
    (void)ctx;
    const uint8_t *extension;
    size_t len;
    if (SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_psk, &extension, &len) == 1) {
        return SSL_CLIENT_HELLO_SUCCESS;
    }
    tls_explain_failure(ssl,
                        "the other side uses TLS with certificates, and this side with the cluster secret");
    *alert = SSL_AD_HANDSHAKE_FAILURE;
    return SSL_CLIENT_HELLO_ERROR;
}

// Without a session OpenSSL looks for a certificate, finds none, and sends the alert handshake_failure.
static int find_key(SSL *ssl, const uint8_t *identity, size_t len, SSL_SESSION **session)
{
    const struct tls_secret *s = secret_of(ssl);
    for (uint32_t i = 0; i < s->keys_count; i++) {
        if (span_equal(span_of(identity, len), span_str(s->keys[i].identity))) {
            *session = session_with(ssl, &s->keys[i]);
            return *session != NULL;
        }
    }
    tls_explain_failure(ssl, "the cluster secrets of the two sides differ");
    *session = NULL;
    return 1;
}

void tls_secret_start_server(struct tls_secret *s, struct transport *t)
{
    SSL *ssl = SSL_new(s->ctx);
    if (tls_attach(t, ssl)) {
        SSL_set_accept_state(ssl);
    }
}

// ---- The client ----

static int offer(SSL *ssl, uint32_t number, const uint8_t **identity, size_t *len, SSL_SESSION **session)
{
    const struct shared_key *key = &secret_of(ssl)->keys[number];
    *identity = (const uint8_t *)key->identity;
    *len = strlen(key->identity);
    *session = session_with(ssl, key);
    return *session != NULL;
}

static int offer_first(SSL *ssl, const EVP_MD *hash, const uint8_t **identity, size_t *len,
                       SSL_SESSION **session)
{
    (void)hash;  // It can only be that of the one suite.
    return offer(ssl, 0, identity, len, session);
}

static int offer_second(SSL *ssl, const EVP_MD *hash, const uint8_t **identity, size_t *len,
                        SSL_SESSION **session)
{
    (void)hash;
    return offer(ssl, 1, identity, len, session);
}

static int refuse_certificate(X509_STORE_CTX *store, void *ctx)
{
    (void)ctx;
    tls_explain_failure(X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()),
                        "the other side uses TLS with certificates, and this side with the cluster secret");
    X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED);
    return 0;
}

void tls_secret_start_client(struct tls_secret *s, struct transport *t, bool offers_second)
{
    assert(!offers_second || s->keys_count == 2);
    SSL *ssl = SSL_new(s->ctx);
    if (tls_attach(t, ssl)) {
        SSL_set_psk_use_session_callback(ssl, offers_second ? offer_second : offer_first);
        SSL_set_verify(ssl, SSL_VERIFY_PEER, NULL);  // Otherwise refuse_certificate would be overruled.
        SSL_set_connect_state(ssl);
    }
}

// ---- Both ----

static bool configure(struct tls_secret *s)
{
    tls_set_common_options(s->ctx);
    // The host's openssl.cnf may allow handshakes without the ephemeral key exchange.
    SSL_CTX_clear_options(s->ctx, SSL_OP_ALLOW_NO_DHE_KEX);
    SSL_CTX_set_client_hello_cb(s->ctx, require_key, NULL);
    SSL_CTX_set_psk_find_session_callback(s->ctx, find_key);
    SSL_CTX_set_cert_verify_callback(s->ctx, refuse_certificate, NULL);
    return SSL_CTX_set_app_data(s->ctx, s) == 1 &&
           SSL_CTX_set_min_proto_version(s->ctx, TLS1_3_VERSION) == 1 &&
           SSL_CTX_set_ciphersuites(s->ctx, suite_name) == 1;
}

enum rc tls_secret_create(const char *secret, const char *second, struct tls_secret **out,
                          struct tls_error *error)
{
    struct tls_secret *s = mem_zalloc(sizeof(*s));
    const bool has_second = second && second[0] != '\0';
    s->ctx = SSL_CTX_new(TLS_method());
    if (!s->ctx || !configure(s) || !add_key(s, secret) || (has_second && !add_key(s, second))) {
        error->option = "auth";
        snprintf(error->text, sizeof(error->text), "OpenSSL cannot be set up: %s", tls_take_error());
        tls_secret_destroy(s);
        return RC_SYSTEM;
    }
    if (!tls_allows_version_1_3(s->ctx)) {
        error->option = "auth";
        snprintf(error->text, sizeof(error->text), TLS_1_3_IS_OFF ", and encryption by the secret needs it");
        tls_secret_destroy(s);
        return RC_INVALID;
    }
    *out = s;
    return RC_OK;
}

void tls_secret_destroy(struct tls_secret *s)
{
    SSL_CTX_free(s->ctx);  // Connections hold references of their own.
    OPENSSL_cleanse(s->keys, sizeof(s->keys));
    free(s);
}
