// SPDX-License-Identifier: Apache-2.0
// Password hashes (password.h).
#include "node/broker/password.h"
#include "node/base/env.h"
#include <assert.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <strings.h>

#define PREFIX "rabbit_password_hashing_"

static const struct {
    const char *name;
    const EVP_MD *(*digest)(void);
    uint32_t digest_bytes;
} algorithms[PASSWORD_ALGORITHMS] = {
    [PASSWORD_SHA256] = {PREFIX "sha256", EVP_sha256, 32},
    [PASSWORD_SHA512] = {PREFIX "sha512", EVP_sha512, 64},
    [PASSWORD_MD5] = {PREFIX "md5", EVP_md5, 16},
};

const char *password_algorithm_name(enum password_algorithm algorithm)
{
    return algorithms[algorithm].name;
}

bool password_algorithm_parse(const char *name, enum password_algorithm *out)
{
    for (int i = 0; i < PASSWORD_ALGORITHMS; i++) {
        if (strcmp(name, algorithms[i].name) == 0 ||
            strcasecmp(name, algorithms[i].name + strlen(PREFIX)) == 0) {
            *out = (enum password_algorithm)i;
            return true;
        }
    }
    return false;
}

uint32_t password_hash_bytes(enum password_algorithm algorithm)
{
    return PASSWORD_SALT_BYTES + algorithms[algorithm].digest_bytes;
}

// Fills in the digest behind the salt. The hash is left empty if OpenSSL does not offer the algorithm, as
// with MD5 in FIPS mode.
static void digest(struct password_hash *hash, struct span password)
{
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    assert(md);
    const bool is_done = EVP_DigestInit_ex(md, algorithms[hash->algorithm].digest(), NULL) &&
                         EVP_DigestUpdate(md, hash->bytes, PASSWORD_SALT_BYTES) &&
                         EVP_DigestUpdate(md, password.ptr, password.len) &&
                         EVP_DigestFinal_ex(md, hash->bytes + PASSWORD_SALT_BYTES, NULL);
    EVP_MD_CTX_free(md);
    hash->len = is_done ? password_hash_bytes(hash->algorithm) : 0;
}

struct password_hash password_hash(enum password_algorithm algorithm, struct span password)
{
    struct password_hash hash = {.algorithm = algorithm};
    env_system_random(hash.bytes, PASSWORD_SALT_BYTES);
    digest(&hash, password);
    return hash;
}

bool password_matches(const struct password_hash *hash, struct span password)
{
    struct password_hash computed = *hash;
    digest(&computed, password);
    return password.len > 0 && hash->len > 0 && computed.len == hash->len &&
           CRYPTO_memcmp(computed.bytes, hash->bytes, hash->len) == 0;
}
