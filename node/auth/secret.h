// SPDX-License-Identifier: Apache-2.0
// Keeping track of passwords without holding them in clear. The keys are random and never leave the process.
// Any thread.
#pragma once
#include "node/base/buf.h"

enum { SECRET_DIGEST_BYTES = 32 };

struct secret_keys {
    uint8_t digest[32], seal[32];
    void (*random)(void *to, uint64_t bytes);
};
void secret_keys_init(struct secret_keys *k, void (*random)(void *to, uint64_t bytes));

// HMAC-SHA-256.
void secret_digest(const struct secret_keys *k, struct span text, uint8_t out[SECRET_DIGEST_BYTES]);
// Appends `secret`, encrypted with AES-256-GCM and bound to `owner`.
void secret_seal(const struct secret_keys *k, struct span owner, struct span secret, struct buf *out);
// Fills the empty buffer `out`. It stays empty if another process has sealed the secret.
void secret_open(const struct secret_keys *k, struct span owner, struct span sealed, struct buf *out);
// Overwrites a buffer and frees it.
void secret_wipe(struct buf *b);
