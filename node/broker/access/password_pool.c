// SPDX-License-Identifier: Apache-2.0
// Jobs wait by source, and the sources take turns, so one address that guesses passwords delays the others by
// one hash at a time.
//
// The HTTP API checks a password with every request, and after a failure all clients connect at once. So
// results are remembered, under a digest of the stored hash and the password. Its key never leaves the
// process. A changed password has another salt, so nothing needs to be forgotten.
#include "node/broker/access/password_pool.h"
#include "node/base/buf.h"
#include "node/base/list.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/thread.h"
#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <semaphore.h>
#include <stdlib.h>

enum { ID_BYTES = SHA256_DIGEST_LENGTH };

struct source {
    struct list link;  // In password_pool.turns.
    struct list jobs;  // Never empty.
    uint32_t count;
    struct buf name;
};

struct password_job {
    struct password_pool *pool;
    struct list link;
    struct source *source;  // NULL unless it waits for a thread. Under the lock, like `link`.
    void (*done)(void *ctx, const struct password_hash *hash);  // The worker's. NULL once it is cancelled.
    void *ctx;
    uint32_t worker;
    struct password_hash hash;
    uint8_t id[ID_BYTES];
    uint8_t password[SHA256_CBLOCK];
    size_t password_len;
};

struct result {
    struct list link;
    uint8_t id[ID_BYTES];
    struct password_hash hash;
};

struct password_pool {
    struct password_pool_config config;
    uint8_t key[ID_BYTES];
    struct map prepared;  // Hashes by their password. It does not change while workers run.
    sem_t wake;           // Posted once for each job, and for each thread at the stop.

    pthread_mutex_t lock;  // For the rest.
    struct map sources;
    struct list turns;
    struct map results;
    struct list by_use;  // The least recently used result comes first.
    pthread_t threads[PASSWORD_THREADS_MAX];
    uint32_t threads_count;
    bool is_stopped;
};

struct password_pool *password_pool_create(const struct password_pool_config *config)
{
    assert(config->threads > 0);
    struct password_pool *p = mem_zalloc(sizeof(*p));
    p->config = *config;
    p->config.threads = min_u32(config->threads, PASSWORD_THREADS_MAX);
    config->random(p->key, sizeof(p->key));
    map_init_borrowed(&p->prepared);
    map_init_borrowed(&p->sources);
    map_init_borrowed(&p->results);
    list_init(&p->turns);
    list_init(&p->by_use);
    sem_init(&p->wake, 0, 0);
    pthread_mutex_init(&p->lock, NULL);
    return p;
}

// ---- results, under the lock ----

static bool recall(struct password_pool *p, struct password_job *job)
{
    struct result *r = map_get_bytes(&p->results, span_of(job->id, ID_BYTES));
    if (r) {
        job->hash = r->hash;
        list_remove(&r->link);
        list_add_tail(&p->by_use, &r->link);
    }
    return r != NULL;
}

static void forget_oldest(struct password_pool *p)
{
    const struct result *r = list_entry(list_pop(&p->by_use), struct result, link);
    free(map_remove_bytes(&p->results, span_of(r->id, ID_BYTES)));
}

static void remember(struct password_pool *p, const struct password_job *job)
{
    if (job->hash.len == 0 || map_get_bytes(&p->results, span_of(job->id, ID_BYTES))) {
        return;
    }
    if (map_count(&p->results) == PASSWORD_RESULTS_MAX) {
        forget_oldest(p);
    }
    struct result *r = mem_alloc(sizeof(*r));
    memcpy(r->id, job->id, ID_BYTES);
    r->hash = job->hash;
    list_add_tail(&p->by_use, &r->link);
    map_put_bytes(&p->results, span_of(r->id, ID_BYTES), r);
}

// ---- waiting jobs, under the lock ----

static bool enqueue(struct password_pool *p, struct password_job *job, struct span name)
{
    struct source *s = map_get_bytes(&p->sources, name);
    if (!s) {
        s = mem_zalloc(sizeof(*s));
        list_init(&s->jobs);
        buf_span_bytes(&s->name, name);
        list_add_tail(&p->turns, &s->link);
        map_put_bytes(&p->sources, buf_span(&s->name), s);
    }
    if (s->count == PASSWORD_JOBS_MAX) {
        return false;
    }
    s->count++;
    job->source = s;
    list_add_tail(&s->jobs, &job->link);
    sem_post(&p->wake);
    return true;
}

static void dequeue(struct password_pool *p, struct password_job *job)
{
    struct source *s = job->source;
    job->source = NULL;
    list_remove(&job->link);
    if (--s->count == 0) {
        list_remove(&s->link);
        map_remove_bytes(&p->sources, buf_span(&s->name));
        buf_deinit(&s->name);
        free(s);
    }
}

static struct password_job *take_next(struct password_pool *p)
{
    struct list *first = list_pop(&p->turns);
    if (!first) {
        return NULL;
    }
    list_add_tail(&p->turns, first);
    const struct source *s = list_entry(first, struct source, link);
    struct password_job *job = list_entry(s->jobs.next, struct password_job, link);
    dequeue(p, job);
    return job;
}

// ---- jobs ----

static struct password_job *job_create(struct password_pool *p, uint32_t worker,
                                       const struct password_request *r)
{
    assert(r->salted.algorithm == PASSWORD_PBKDF2);
    struct password_job *job = mem_alloc(sizeof(*job));
    *job =
        (struct password_job){.pool = p, .done = r->done, .ctx = r->ctx, .worker = worker, .hash = r->salted};
    if (r->password.len > sizeof(job->password)) {  // HMAC would do the same with it (RFC 2104).
        SHA256(r->password.ptr, r->password.len, job->password);
        job->password_len = SHA256_DIGEST_LENGTH;
    } else if (r->password.len > 0) {
        memcpy(job->password, r->password.ptr, r->password.len);
        job->password_len = r->password.len;
    }
    uint8_t both[sizeof(job->hash.bytes) + sizeof(job->password)];
    memcpy(both, job->hash.bytes, sizeof(job->hash.bytes));
    memcpy(both + sizeof(job->hash.bytes), job->password, sizeof(job->password));
    const bool has_id = HMAC(EVP_sha256(), p->key, sizeof(p->key), both, sizeof(both), job->id, NULL) != NULL;
    assert(has_id);
    explicit_bzero(both, sizeof(both));
    return job;
}

static void job_free(struct password_job *job)
{
    explicit_bzero(job, sizeof(*job));
    free(job);
}

static void finish(void *arg)
{
    struct password_job *job = arg;
    if (job->done) {
        job->done(job->ctx, &job->hash);
    }
    job_free(job);
}

// Returns false at the stop.
static bool run_next(struct password_pool *p)
{
    pthread_mutex_lock(&p->lock);
    const bool is_stopped = p->is_stopped;
    struct password_job *job = is_stopped ? NULL : take_next(p);
    if (job && !recall(p, job)) {
        pthread_mutex_unlock(&p->lock);
        p->config.digest(&job->hash, span_of(job->password, job->password_len));
        pthread_mutex_lock(&p->lock);
        remember(p, job);
    }
    pthread_mutex_unlock(&p->lock);
    if (job) {
        p->config.post(p->config.ctx, job->worker, finish, job);
    }
    return !is_stopped;
}

static void *thread_main(void *arg)
{
    struct password_pool *p = arg;
    pthread_setname_np(pthread_self(), "passwords");
    do {
        sem_wait(&p->wake);  // An interruption only costs a look at the list.
    } while (run_next(p));
    return NULL;
}

// Under the lock. A thread that cannot be started is tried again with the next job.
static bool has_thread(struct password_pool *p)
{
    if (p->threads_count < p->config.threads &&
        thread_start(&p->threads[p->threads_count], thread_main, p) == RC_OK) {
        p->threads_count++;
    }
    return p->threads_count > 0;
}

struct password_job *password_pool_start(struct password_pool *p, uint32_t worker,
                                         const struct password_request *request)
{
    struct password_job *job = job_create(p, worker, request);
    const struct span source = request->source.len > 0 ? request->source : span_str("node");
    pthread_mutex_lock(&p->lock);
    const bool is_known = !p->is_stopped && recall(p, job);
    const bool is_waiting = !p->is_stopped && !is_known && has_thread(p) && enqueue(p, job, source);
    pthread_mutex_unlock(&p->lock);
    if (is_known) {
        p->config.post(p->config.ctx, worker, finish, job);
    } else if (!is_waiting) {
        job_free(job);
        return NULL;
    }
    return job;
}

void password_job_cancel(struct password_job *job)
{
    struct password_pool *p = job->pool;
    job->done = NULL;
    pthread_mutex_lock(&p->lock);
    if (job->source) {
        dequeue(p, job);
        job_free(job);
    }
    pthread_mutex_unlock(&p->lock);
}

// ---- the start and the end ----

void password_pool_prepare(struct password_pool *p, enum password_algorithm algorithm, const char *password)
{
    if (!password_pool_prepared(p, password)) {
        struct password_hash *hash = mem_alloc(sizeof(*hash));
        *hash = password_salt(algorithm);
        p->config.digest(hash, span_str(password));
        map_put_bytes(&p->prepared, span_str(password), hash);
    }
}

const struct password_hash *password_pool_prepared(const struct password_pool *p, const char *password)
{
    return map_get_bytes(&p->prepared, span_str(password));
}

void password_pool_stop(struct password_pool *p)
{
    pthread_mutex_lock(&p->lock);
    p->is_stopped = true;
    pthread_mutex_unlock(&p->lock);
    for (uint32_t i = 0; i < p->threads_count; i++) {
        sem_post(&p->wake);
    }
    for (uint32_t i = 0; i < p->threads_count; i++) {
        pthread_join(p->threads[i], NULL);
    }
}

void password_pool_destroy(struct password_pool *p)
{
    assert(p->is_stopped);
    for (struct password_job *job; (job = take_next(p));) {
        job_free(job);
    }
    while (!list_is_empty(&p->by_use)) {
        forget_oldest(p);
    }
    void *hash;
    for (uint32_t pos = 0; (hash = map_next(&p->prepared, &pos, NULL, NULL));) {
        free(hash);
    }
    map_deinit(&p->prepared);
    map_deinit(&p->sources);
    map_deinit(&p->results);
    sem_destroy(&p->wake);
    pthread_mutex_destroy(&p->lock);
    free(p);
}
