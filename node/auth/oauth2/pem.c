// SPDX-License-Identifier: Apache-2.0
#include "node/auth/oauth2/pem.h"
#include "node/auth/oauth2/token.h"
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>

enum { NUMBER_BYTES_MAX = 2048 };

// Keys are often pasted from YAML or from a web page, and OpenSSL does not accept indented or empty lines.
static void copy_trimmed_lines(struct span text, struct buf *out)
{
    bool is_line_start = true;
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t c = text.ptr[i] == '\r' ? '\n' : text.ptr[i];
        if (!is_line_start || c > ' ') {
            buf_u8(out, c);
            is_line_start = c == '\n';
        }
    }
    buf_u8(out, '\n');
}

static EVP_PKEY *decode_block(const char *label, const uint8_t *der, long len)
{
    if (strcmp(label, PEM_STRING_PUBLIC) == 0) {
        return d2i_PUBKEY(NULL, &der, len);
    }
    if (strcmp(label, PEM_STRING_RSA_PUBLIC) == 0) {
        return d2i_PublicKey(EVP_PKEY_RSA, NULL, &der, len);
    }
    if (strcmp(label, PEM_STRING_X509) == 0) {
        X509 *certificate = d2i_X509(NULL, &der, len);
        EVP_PKEY *key = certificate ? X509_get_pubkey(certificate) : NULL;
        X509_free(certificate);
        return key;
    }
    return strstr(label, "PRIVATE KEY") ? d2i_AutoPrivateKey(NULL, &der, len) : NULL;
}

static EVP_PKEY *read_key(struct span text)
{
    BIO *in = BIO_new_mem_buf(text.ptr, (int)text.len);
    EVP_PKEY *key = NULL;
    char *label, *headers;
    uint8_t *der;
    long len;
    for (bool goes_on = in != NULL; goes_on && PEM_read_bio(in, &label, &headers, &der, &len) == 1;) {
        key = decode_block(label, der, len);
        goes_on = strcmp(label, PEM_STRING_ECPARAMETERS) == 0;  // `openssl ecparam` puts these first.
        OPENSSL_free(label);
        OPENSSL_free(headers);
        OPENSSL_clear_free(der, (size_t)len);
    }
    BIO_free(in);
    return key;
}

// With `bytes` the number is padded to that length.
static json_t *number_of(const EVP_PKEY *key, const char *name, int bytes)
{
    BIGNUM *number = NULL;
    uint8_t binary[NUMBER_BYTES_MAX];
    int len = -1;
    if (EVP_PKEY_get_bn_param(key, name, &number) == 1 && BN_num_bytes(number) <= NUMBER_BYTES_MAX) {
        len = BN_bn2binpad(number, binary, bytes > 0 ? bytes : BN_num_bytes(number));
    }
    BN_free(number);
    return token_encode_part(span_of(binary, len > 0 ? (size_t)len : 0));
}

// A type that tokens cannot have gives an object without "kty" or "crv".
static json_t *describe(const EVP_PKEY *key)
{
    if (EVP_PKEY_is_a(key, "RSA") || EVP_PKEY_is_a(key, "RSA-PSS")) {
        return json_pack("{s:s, s:o, s:o}", "kty", "RSA", "n", number_of(key, OSSL_PKEY_PARAM_RSA_N, 0), "e",
                         number_of(key, OSSL_PKEY_PARAM_RSA_E, 0));
    }
    char group[64];
    if (EVP_PKEY_is_a(key, "EC") && EVP_PKEY_get_group_name(key, group, sizeof(group), NULL) == 1) {
        const int bytes = (EVP_PKEY_get_bits(key) + 7) / 8;
        return json_pack("{s:s, s:s*, s:o, s:o}", "kty", "EC", "crv", EC_curve_nid2nist(OBJ_txt2nid(group)),
                         "x", number_of(key, OSSL_PKEY_PARAM_EC_PUB_X, bytes), "y",
                         number_of(key, OSSL_PKEY_PARAM_EC_PUB_Y, bytes));
    }
    const char *curve = EVP_PKEY_is_a(key, "ED25519") ? "Ed25519"
                        : EVP_PKEY_is_a(key, "ED448") ? "Ed448"
                                                      : NULL;
    uint8_t x[64];
    size_t len = sizeof(x);
    if (curve && EVP_PKEY_get_raw_public_key(key, x, &len) == 1) {
        return json_pack("{s:s, s:s, s:o}", "kty", "OKP", "crv", curve, "x",
                         token_encode_part(span_of(x, len)));
    }
    return json_object();
}

json_t *pem_to_jwk(struct span text, struct buf *why)
{
    struct buf lines = {0};
    copy_trimmed_lines(text, &lines);
    EVP_PKEY *key = read_key(buf_span(&lines));
    json_t *jwk = key ? describe(key) : NULL;
    if (!key && memmem(lines.ptr, lines.len, "ENCRYPTED", strlen("ENCRYPTED"))) {
        buf_printf(why, "the private key has a password; the public key is all that is needed");
    } else if (!key) {
        buf_printf(why, "expected a public key or a certificate in PEM, such as lines that start with "
                        "-----BEGIN PUBLIC KEY-----, or a JSON Web Key");
    }
    EVP_PKEY_free(key);
    OPENSSL_cleanse(lines.ptr, lines.len);
    buf_deinit(&lines);
    ERR_clear_error();
    return jwk;
}
