// SPDX-License-Identifier: Apache-2.0
// The answers that the `cache` back end remembers. All workers share them, so a client finds its answer
// whichever worker accepts its next connection. A key is a digest, which does not reveal a password.
//
// Thread: any. Connections keep their own permissions (decisions.c), so the lock is not taken per message.
#pragma once
#include "node/auth/secret.h"
#include "node/base/list.h"
#include "node/base/map.h"
#include <pthread.h>

struct auth_cache_status {
    uint64_t entries, bytes, bytes_max;
    uint64_t evictions;  // Answers that made room before their time was up.
};

struct auth_cache {
    pthread_mutex_t lock;
    struct map by_key;
    struct list by_age;  // The oldest comes first.
    struct auth_cache_status status;
    uint64_t generation;  // Rises when it is cleared.
};

void auth_cache_init(struct auth_cache *c, uint64_t bytes_max);
void auth_cache_deinit(struct auth_cache *c);
// Appends the value. Without one it returns false and gives `*generation`.
MUST_USE bool auth_cache_get(struct auth_cache *c, const uint8_t key[SECRET_DIGEST_BYTES], uint64_t now_ns,
                             struct buf *value, uint64_t *generation);
// Does nothing if the cache was cleared after `generation` was given, because the answer may be older than
// that.
void auth_cache_put(struct auth_cache *c, const uint8_t key[SECRET_DIGEST_BYTES], struct span value,
                    uint64_t generation, uint64_t until_ns);
void auth_cache_clear(struct auth_cache *c);
struct auth_cache_status auth_cache_status(struct auth_cache *c, uint64_t now_ns);
