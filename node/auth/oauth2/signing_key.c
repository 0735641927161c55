// SPDX-License-Identifier: Apache-2.0
// cjose verifies RSA, ECDSA and HMAC signatures. It lacks EdDSA (RFC 8037), which OpenSSL verifies directly.
#include "node/auth/oauth2/signing_key.h"
#include "node/auth/oauth2/pem.h"
#include "node/auth/oauth2/token.h"
#include "node/base/byte_order_mark.h"
#include "node/base/mem.h"
#include "node/config/loader.h"
#include <cjose/jws.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <stdatomic.h>
#include <stdlib.h>

// RFC 7518 §3.3 sets the lower bound. The upper ones limit the time for which a signature holds a worker.
enum { RSA_BITS_MIN = 2048, RSA_BITS_MAX = 8192, RSA_EXPONENT_BYTES_MAX = 8 };

static const struct key_type {
    const char *type, *curve;  // The members "kty" and "crv".
    const char *members;       // Those that make up the key, one letter each.
    const char *algorithms;
    int edwards;  // OpenSSL's type, if cjose does not know this one.
} key_types[] = {
    {"RSA", NULL, "ne", "RS256|RS384|RS512|PS256|PS384|PS512", 0},
    {"EC", "P-256", "xy", "ES256", 0},
    {"EC", "P-384", "xy", "ES384", 0},
    {"EC", "P-521", "xy", "ES512", 0},
    {"OKP", "Ed25519", "x", "EdDSA", EVP_PKEY_ED25519},
    {"OKP", "Ed448", "x", "EdDSA", EVP_PKEY_ED448},
    {"oct", NULL, "k", "HS256|HS384|HS512", 0},
    {NULL},
};

struct signing_key {
    _Atomic uint32_t shared_holds;  // Sequentially consistent; the last release frees the key.
    char *id;
    char *algorithms;  // Separated by '|'.
    bool is_secret;
    cjose_jwk_t *jwk;  // Exactly one of these two is set.
    EVP_PKEY *edwards;
};

static const char *text_of(const json_t *jwk, const char *member)
{
    const char *text = json_string_value(json_object_get(jwk, member));
    return text ? text : "";
}

static const struct key_type *type_of(const json_t *jwk)
{
    for (const struct key_type *t = key_types; t->type; t++) {
        if (strcmp(t->type, text_of(jwk, "kty")) == 0 &&
            (!t->curve || strcmp(t->curve, text_of(jwk, "crv")) == 0)) {
            return t;
        }
    }
    return NULL;
}

static bool is_for_signatures(const json_t *jwk)
{
    const json_t *operations = json_object_get(jwk, "key_ops");
    bool verifies = !operations;
    for (size_t i = 0; i < json_array_size(operations); i++) {
        const char *name = json_string_value(json_array_get(operations, i));
        verifies |= name && (strcmp(name, "verify") == 0 || strcmp(name, "sign") == 0);
    }
    return verifies && (!json_object_get(jwk, "use") || strcmp(text_of(jwk, "use"), "sig") == 0);
}

// The one algorithm that a key names, or "". Cloud Foundry's UAA uses Java's names.
static const char *algorithm_of(const json_t *jwk)
{
    static const char *const names[][2] = {{"HMACSHA256", "HS256"},
                                           {"HMACSHA384", "HS384"},
                                           {"HMACSHA512", "HS512"},
                                           {"SHA256withRSA", "RS256"},
                                           {"SHA512withRSA", "RS512"}};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (strcmp(text_of(jwk, "alg"), names[i][0]) == 0) {
            return names[i][1];
        }
    }
    return text_of(jwk, "alg");
}

// The length of a member's value in bits, without leading zeros. 0 if it is missing or is not base64url.
static size_t member_bits(const json_t *jwk, const char *member)
{
    struct buf bytes = {0};
    size_t bits = 0;
    if (token_decode_part(span_str(text_of(jwk, member)), &bytes)) {
        for (size_t i = 0; i < bytes.len && bits == 0; i++) {
            bits = bytes.ptr[i] ? 8 * (bytes.len - i - 1) + (size_t)(32 - __builtin_clz(bytes.ptr[i])) : 0;
        }
    }
    buf_deinit(&bytes);
    return bits;
}

static bool check_members(const json_t *jwk, const struct key_type *type, struct buf *why)
{
    for (const char *letter = type->members; *letter; letter++) {
        if (member_bits(jwk, (char[]){*letter, '\0'}) == 0) {
            buf_printf(why, "a key of type %s needs the member \"%c\" in base64url", type->type, *letter);
            return false;
        }
    }
    const size_t bits = strcmp(type->type, "RSA") == 0 ? member_bits(jwk, "n") : RSA_BITS_MIN;
    const size_t exponent_bits = strcmp(type->type, "RSA") == 0 ? member_bits(jwk, "e") : 2;
    if (bits < RSA_BITS_MIN || bits > RSA_BITS_MAX) {
        buf_printf(why, "an RSA key must have %d to %d bits, not %zu", RSA_BITS_MIN, RSA_BITS_MAX, bits);
    } else if (exponent_bits < 2 || exponent_bits > (size_t)8 * RSA_EXPONENT_BYTES_MAX) {
        buf_printf(why, "the exponent of the RSA key is out of range");
    } else if (!is_for_signatures(jwk)) {
        buf_printf(why, "the key is not meant for signatures");
    } else if (*algorithm_of(jwk) &&
               choice_index(span_str(type->algorithms), span_str(algorithm_of(jwk))) < 0) {
        buf_printf(why, "the member \"alg\" does not fit a key of type %s", type->type);
    } else {
        return true;
    }
    return false;
}

// A secret must be as long as the hash (RFC 7518 §3.2). Returns the algorithms that it may serve, or NULL.
static const char *algorithms_of_secret(const json_t *jwk, struct buf *why)
{
    const size_t bytes = strcspn(text_of(jwk, "k"), "=") * 3 / 4;
    const char *named = algorithm_of(jwk);
    const size_t needed = *named ? strtoul(named + strlen("HS"), NULL, 10) / 8 : 32;
    if (bytes < needed) {
        buf_printf(why, "a secret for %s must have at least %zu bytes, not %zu", *named ? named : "HS256",
                   needed, bytes);
        return NULL;
    }
    if (*named) {
        return named;
    }
    if (bytes < 48) {
        return "HS256";
    }
    return bytes < 64 ? "HS256|HS384" : "HS256|HS384|HS512";
}

static void import(struct signing_key *k, const json_t *jwk, const struct key_type *type)
{
    if (type->edwards) {
        struct buf x = {0};
        if (token_decode_part(span_str(text_of(jwk, "x")), &x)) {
            k->edwards = EVP_PKEY_new_raw_public_key(type->edwards, NULL, x.ptr, x.len);
        }
        buf_deinit(&x);
    } else {
        json_t *public = json_pack("{s:s, s:s*}", "kty", type->type, "crv", type->curve);
        for (const char *letter = type->members; *letter; letter++) {
            const char member[] = {*letter, '\0'};
            json_object_set_new(public, member, json_string(text_of(jwk, member)));
        }
        k->jwk = cjose_jwk_import_json(public, NULL);
        json_decref(public);
    }
    ERR_clear_error();  // What stays in this thread's queue would be taken for an error of a TLS connection.
}

struct signing_key *signing_key_from_jwk(const char *id, const json_t *jwk, struct buf *why)
{
    const struct key_type *type = type_of(jwk);
    if (!type) {
        buf_printf(why, "the key's type must be RSA, EC (P-256, P-384, P-521), OKP (Ed25519, Ed448) or oct");
        return NULL;
    }
    if (!check_members(jwk, type, why)) {
        return NULL;
    }
    const char *algorithms = *algorithm_of(jwk) ? algorithm_of(jwk) : type->algorithms;
    const bool is_secret = strcmp(type->type, "oct") == 0;
    if (is_secret && !(algorithms = algorithms_of_secret(jwk, why))) {
        return NULL;
    }
    struct signing_key *k = mem_zalloc(sizeof(*k));
    atomic_init(&k->shared_holds, 1);
    k->id = mem_strndup(id, strlen(id));
    k->algorithms = mem_strndup(algorithms, strlen(algorithms));
    k->is_secret = is_secret;
    import(k, jwk, type);
    if (!k->jwk && !k->edwards) {
        buf_printf(why, "the values are not those of a key of type %s", type->type);
        signing_key_release(k);
        return NULL;
    }
    return k;
}

// UAA writes a shared secret as the type "MAC", with the secret as plain text.
static json_t *parse_jwk(struct span text, struct buf *why)
{
    json_error_t error;
    json_t *jwk = json_loadb((const char *)text.ptr, text.len, JSON_REJECT_DUPLICATES, &error);
    if (!jwk) {
        buf_printf(why, "the JSON is not valid at line %d, column %d", error.line, error.column);
    } else if (json_object_get(jwk, "keys")) {
        buf_printf(why, "this is a set of keys, and one key is needed");
        json_decref(jwk);
        return NULL;
    } else if (strcmp(text_of(jwk, "kty"), "MAC") == 0) {
        json_object_set_new(jwk, "k", token_encode_part(span_str(text_of(jwk, "value"))));
        json_object_set_new(jwk, "kty", json_string("oct"));
    }
    return jwk;
}

struct signing_key *signing_key_from_text(const char *id, struct span text, struct buf *why)
{
    if (byte_order_mark_is_utf16(text)) {
        buf_printf(why, "the text is UTF-16; save it as UTF-8");
        return NULL;
    }
    text = byte_order_mark_skip(text);
    size_t skipped = 0;
    while (skipped < text.len && text.ptr[skipped] <= ' ') {
        skipped++;
    }
    text = skipped > 0 ? span_of(text.ptr + skipped, text.len - skipped) : text;
    json_t *jwk = span_starts_with(text, "{") ? parse_jwk(text, why) : pem_to_jwk(text, why);
    struct signing_key *k = jwk ? signing_key_from_jwk(id, jwk, why) : NULL;
    json_decref(jwk);
    return k;
}

struct signing_key *signing_key_from_file(const char *id, const char *path, struct buf *why)
{
    struct buf text = {0};
    const int error = files_read_whole(path, &text);
    if (error != 0) {
        buf_printf(why, "%s", strerror(error));
    }
    struct signing_key *k = error == 0 ? signing_key_from_text(id, buf_span(&text), why) : NULL;
    buf_deinit(&text);
    return k;
}

struct signing_key *signing_key_hold(struct signing_key *k)
{
    atomic_fetch_add(&k->shared_holds, 1);
    return k;
}

void signing_key_release(struct signing_key *k)
{
    if (!k || atomic_fetch_sub(&k->shared_holds, 1) > 1) {
        return;
    }
    if (k->jwk) {
        cjose_jwk_release(k->jwk);
    }
    EVP_PKEY_free(k->edwards);
    free(k->algorithms);
    free(k->id);
    free(k);
}

const char *signing_key_id(const struct signing_key *k)
{
    return k->id;
}

bool signing_key_is_secret(const struct signing_key *k)
{
    return k->is_secret;
}

bool signing_key_serves(const struct signing_key *k, const char *algorithm)
{
    return choice_index(span_str(k->algorithms), span_str(algorithm)) >= 0;
}

bool signing_key_verifies(const struct signing_key *k, const struct token *t)
{
    assert(signing_key_serves(k, t->algorithm));
    bool is_valid;
    if (k->edwards) {
        EVP_MD_CTX *context = EVP_MD_CTX_new();
        is_valid = context && EVP_DigestVerifyInit(context, NULL, NULL, NULL, k->edwards) == 1 &&
                   EVP_DigestVerify(context, t->signature.ptr, t->signature.len, t->signed_part.ptr,
                                    t->signed_part.len) == 1;
        EVP_MD_CTX_free(context);
    } else {
        cjose_jws_t *jws = cjose_jws_import((const char *)t->text.ptr, t->text.len, NULL);
        is_valid = jws && cjose_jws_verify(jws, k->jwk, NULL);
        cjose_jws_release(jws);
    }
    ERR_clear_error();
    return is_valid;
}
