// SPDX-License-Identifier: Apache-2.0
// The threads that compute slow password hashes, so that no event loop does
// (docs/reference/access-control.md). None runs until the first such hash is needed.
//
// Thread: any, unless a function says otherwise.
#pragma once
#include "node/broker/access/password.h"

enum {
    // Of one source. Each job belongs to a connection or a request, which bounds their total.
    PASSWORD_JOBS_MAX = 1024,
    PASSWORD_RESULTS_MAX = 16384,  // That are remembered. A further one replaces the least recently used.
    PASSWORD_THREADS_MAX = 8,
};
#define PASSWORD_POOL_BUSY "too many passwords wait to be hashed, or no thread could be started for them"

struct password_pool;
struct password_job;

struct password_pool_config {
    uint32_t threads;                                                  // At least 1.
    void (*digest)(struct password_hash *hash, struct span password);  // As password_digest.
    void (*random)(void *to, uint64_t bytes);
    // Runs fn on a worker, never inside the call.
    void (*post)(void *ctx, uint32_t worker, void (*fn)(void *arg), void *arg);
    void *ctx;
};
struct password_pool *password_pool_create(const struct password_pool_config *config);
// Waits for the hashes that are being computed. Nothing is posted afterwards.
void password_pool_stop(struct password_pool *p);
void password_pool_destroy(struct password_pool *p);  // After the stop. No job may be used any more.

struct password_request {
    struct password_hash salted;  // A stored hash, or one from password_salt.
    struct span password;
    struct span source;  // Sources take turns. It is a client's address, or empty for the node's own work.
    void (*done)(void *ctx, const struct password_hash *hash);
    void *ctx;
};
// Copies the request, and calls `done` on the worker. Returns NULL instead for PASSWORD_POOL_BUSY.
struct password_job *password_pool_start(struct password_pool *p, uint32_t worker,
                                         const struct password_request *request);
void password_job_cancel(
    struct password_job *job);  // On its worker, before `done`, which is then not called.

// Hashes a password of the configuration on the calling thread, before the workers start. It is borrowed.
void password_pool_prepare(struct password_pool *p, enum password_algorithm algorithm, const char *password);
const struct password_hash *password_pool_prepared(const struct password_pool *p, const char *password);
