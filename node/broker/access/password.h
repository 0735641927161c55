// SPDX-License-Identifier: Apache-2.0
// Password hashes in RabbitMQ's format: 4 bytes of salt, followed by the digest of the salt and the password.
// PBKDF2 has 16 bytes of salt. Any thread, but a slow algorithm never on an event loop (password_pool.h).
#pragma once
#include "node/base/span.h"

enum password_algorithm {
    PASSWORD_SHA256,
    PASSWORD_SHA512,
    PASSWORD_MD5,
    PASSWORD_PBKDF2,
    PASSWORD_ALGORITHMS
};
enum { PASSWORD_SALT_BYTES = 4, PASSWORD_HASH_BYTES_MAX = PASSWORD_SALT_BYTES + 64 };

struct password_hash {
    enum password_algorithm algorithm;
    uint32_t len;  // 0: no password is accepted.
    uint8_t bytes[PASSWORD_HASH_BYTES_MAX];
};

// RabbitMQ's name, such as "rabbit_password_hashing_sha256".
const char *password_algorithm_name(enum password_algorithm algorithm);
// Accepts that name, or the digest's alone in either case ("SHA256").
bool password_algorithm_parse(const char *name, enum password_algorithm *out);
// The length of every hash of that algorithm, with its salt.
uint32_t password_hash_bytes(enum password_algorithm algorithm);

// Whether one hash takes a large part of a second.
static inline bool password_is_slow(enum password_algorithm algorithm)
{
    return algorithm == PASSWORD_PBKDF2;
}

// The steps of the last two functions. The first gives a random salt without a digest.
struct password_hash password_salt(enum password_algorithm algorithm);
// Fills in the digest behind the salt. The hash is left empty if OpenSSL does not offer the algorithm, as
// with MD5 in FIPS mode.
void password_digest(struct password_hash *hash, struct span password);
bool password_hashes_equal(const struct password_hash *a, const struct password_hash *b);  // False if empty.

// Hashes with a new random salt.
struct password_hash password_hash(enum password_algorithm algorithm, struct span password);
// Compares in constant time. An empty password never matches.
bool password_matches(const struct password_hash *hash, struct span password);
