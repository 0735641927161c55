// SPDX-License-Identifier: Apache-2.0
// Password hashes in RabbitMQ's format: 4 bytes of salt, followed by the digest of the salt and the password.
// Any thread.
#pragma once
#include "node/base/span.h"

enum password_algorithm { PASSWORD_SHA256, PASSWORD_SHA512, PASSWORD_MD5, PASSWORD_ALGORITHMS };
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

// Hashes with a new random salt.
struct password_hash password_hash(enum password_algorithm algorithm, struct span password);
// Compares in constant time. An empty password never matches.
bool password_matches(const struct password_hash *hash, struct span password);
