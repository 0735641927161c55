// SPDX-License-Identifier: Apache-2.0
// Password hashes (password.h).
#include "node/broker/access/password.h"
#include "node/base/env.h"
#include <assert.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <strings.h>

#define PREFIX "rabbit_password_hashing_"

enum { PBKDF2_ITERATIONS = 600000 };  // As in RabbitMQ 4.4. A hash does not say it, so it can never change.

static const struct {
    const char *name, *alias;
    const EVP_MD *(*digest)(void);
    uint32_t digest_bytes, salt_bytes;
} algorithms[PASSWORD_ALGORITHMS] = {
    [PASSWORD_SHA256] = {PREFIX "sha256", "sha-256", EVP_sha256, 32, PASSWORD_SALT_BYTES},
    [PASSWORD_SHA512] = {PREFIX "sha512", "sha-512", EVP_sha512, 64, PASSWORD_SALT_BYTES},
    [PASSWORD_MD5] = {PREFIX "md5", "md5", EVP_md5, 16, PASSWORD_SALT_BYTES},
    [PASSWORD_PBKDF2] = {PREFIX "pbkdf2_sha256", "pbkdf2-sha256", EVP_sha256, 32, 16},
};

const char *password_algorithm_name(enum password_algorithm algorithm)
{
    return algorithms[algorithm].name;
}

bool password_algorithm_parse(const char *name, enum password_algorithm *out)
{
    for (int i = 0; i < PASSWORD_ALGORITHMS; i++) {
        if (strcmp(name, algorithms[i].name) == 0 ||
            strcasecmp(name, algorithms[i].name + strlen(PREFIX)) == 0 ||
            strcasecmp(name, algorithms[i].alias) == 0) {
            *out = (enum password_algorithm)i;
            return true;
        }
    }
    return false;
}

uint32_t password_hash_bytes(enum password_algorithm algorithm)
{
    return algorithms[algorithm].salt_bytes + algorithms[algorithm].digest_bytes;
}

static void derive_key(struct password_hash *hash, struct span password)
{
    const uint32_t salt_bytes = algorithms[hash->algorithm].salt_bytes;
    const bool is_done =
        PKCS5_PBKDF2_HMAC((const char *)password.ptr, (int)password.len, hash->bytes, (int)salt_bytes,
                          PBKDF2_ITERATIONS, algorithms[hash->algorithm].digest(),
                          (int)algorithms[hash->algorithm].digest_bytes, hash->bytes + salt_bytes);
    hash->len = is_done ? password_hash_bytes(hash->algorithm) : 0;
}

void password_digest(struct password_hash *hash, struct span password)
{
    if (hash->algorithm == PASSWORD_PBKDF2) {
        derive_key(hash, password);
        return;
    }
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    assert(md);
    const bool is_done = EVP_DigestInit_ex(md, algorithms[hash->algorithm].digest(), NULL) &&
                         EVP_DigestUpdate(md, hash->bytes, PASSWORD_SALT_BYTES) &&
                         EVP_DigestUpdate(md, password.ptr, password.len) &&
                         EVP_DigestFinal_ex(md, hash->bytes + PASSWORD_SALT_BYTES, NULL);
    EVP_MD_CTX_free(md);
    hash->len = is_done ? password_hash_bytes(hash->algorithm) : 0;
}

struct password_hash password_salt(enum password_algorithm algorithm)
{
    struct password_hash hash = {.algorithm = algorithm};
    env_system_random(hash.bytes, algorithms[algorithm].salt_bytes);
    return hash;
}

struct password_hash password_hash(enum password_algorithm algorithm, struct span password)
{
    struct password_hash hash = password_salt(algorithm);
    password_digest(&hash, password);
    return hash;
}

bool password_hashes_equal(const struct password_hash *a, const struct password_hash *b)
{
    return a->len > 0 && a->len == b->len && CRYPTO_memcmp(a->bytes, b->bytes, a->len) == 0;
}

bool password_matches(const struct password_hash *hash, struct span password)
{
    struct password_hash computed = *hash;
    password_digest(&computed, password);
    return password.len > 0 && password_hashes_equal(hash, &computed);
}
