// SPDX-License-Identifier: Apache-2.0
// A submitter pushes its job into an inbox and posts the semaphore once. Everything else happens on the
// pool's threads under the mutex, which nobody holds during a job.
//
// A thread that takes a data sync while no other is idle first starts one more. So there is a thread to hear
// of the next job, however long this one takes.
#include "node/server/sync_pool.h"
#include "node/base/env.h"
#include "node/base/inbox.h"
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/thread.h"
#include "node/base/units.h"
#include <assert.h>
#include <stdlib.h>
#include <string.h>

static const uint32_t RUNNING_MAX[SYNC_KINDS] = {
    [SYNC_SERIAL] = 1, [SYNC_AWAITED] = SYNC_POOL_THREADS_MAX, [SYNC_PERIODIC] = SYNC_POOL_PERIODIC_MAX};

struct port {
    struct exec exec;
    struct sync_pool *pool;
    uint32_t submitter;
    enum sync_kind kind;
};

struct runner {
    struct sync_pool *pool;
    bool is_used;                          // A thread has this place. Under the mutex.
    _Atomic uint64_t shared_job_began_ns;  // 0 between jobs (relaxed).
};

struct sync_pool {
    struct executor_config config;
    uint32_t idle_ms;
    struct port *ports;
    struct inbox inbox;
    sem_t wake;   // Posted once for each job, and once for each thread at the stop.
    sem_t ended;  // Posted by the last thread.
    struct runner runners[SYNC_POOL_THREADS_MAX];

    pthread_mutex_t mutex;  // Guards the rest.
    struct list waiting[SYNC_KINDS];
    uint32_t running[SYNC_KINDS];
    uint32_t threads, busy;  // Those that exist or are being started, and those of them that have a job.
    bool is_stopping, has_warned;
};

static void submit(struct exec *exec, struct job *job)
{
    struct port *port = container_of(exec, struct port, exec);
    job->submitter = port;
    inbox_push(&port->pool->inbox, job);
    sem_post(&port->pool->wake);
}

// ---- choosing a job, under the mutex ----

static void sort_new_jobs(struct sync_pool *p)
{
    for (struct job *job = inbox_take(&p->inbox); job != NULL;) {
        struct job *next = inbox_next(job);
        const struct port *port = job->submitter;
        list_add_tail(&p->waiting[port->kind], &job->link);
        job = next;
    }
}

// Returns SYNC_KINDS if no job may start.
static enum sync_kind next_kind(const struct sync_pool *p)
{
    enum sync_kind first = SYNC_KINDS;
    for (enum sync_kind kind = 0; kind < SYNC_KINDS; kind++) {
        if (list_is_empty(&p->waiting[kind]) || p->running[kind] == RUNNING_MAX[kind]) {
            continue;
        }
        if (p->running[kind] == 0) {
            return kind;
        }
        if (first == SYNC_KINDS) {
            first = kind;
        }
    }
    return first;
}

// ---- threads ----

static void *run(void *arg);

// Under the mutex.
static struct runner *add_runner(struct sync_pool *p)
{
    assert(p->threads < SYNC_POOL_THREADS_MAX);
    struct runner *r = p->runners;
    while (r->is_used) {
        r++;
    }
    r->is_used = true;
    p->threads++;
    return r;
}

// Under the mutex.
static void remove_runner(struct runner *r)
{
    assert(r->is_used);
    assert(r->pool->busy < r->pool->threads);
    r->is_used = false;
    r->pool->threads--;
}

// Returns 0 or an errno.
static int start_thread(struct runner *r)
{
    pthread_t thread;
    const int error = thread_try_small(&thread, run, r);
    if (error == 0) {
        pthread_detach(thread);
    }
    return error;
}

static void start_spare(struct runner *spare)
{
    struct sync_pool *p = spare->pool;
    const int error = start_thread(spare);
    if (error == 0) {
        return;
    }
    pthread_mutex_lock(&p->mutex);
    remove_runner(spare);
    const bool is_first = !p->has_warned;
    p->has_warned = true;
    pthread_mutex_unlock(&p->mutex);
    if (is_first) {
        log_warning("cannot start a further %s thread (%s), so fewer of its jobs overlap", p->config.name,
                    strerror(error));
    }
}

// Under the mutex, when a job of that kind begins.
static bool needs_spare(const struct sync_pool *p, enum sync_kind kind)
{
    if (p->busy < p->threads || p->threads == SYNC_POOL_THREADS_MAX || p->is_stopping) {
        return false;
    }
    // Every node has a serial job at its start, even one that will never sync a stream.
    return kind != SYNC_SERIAL || !list_is_empty(&p->waiting[SYNC_AWAITED]) ||
           !list_is_empty(&p->waiting[SYNC_PERIODIC]);
}

// It is called with the mutex, and gives it up meanwhile.
static void run_job(struct runner *r, enum sync_kind kind)
{
    struct sync_pool *p = r->pool;
    struct job *job = list_entry(list_pop(&p->waiting[kind]), struct job, link);
    const struct port *port = job->submitter;
    p->running[kind]++;
    p->busy++;
    struct runner *spare = needs_spare(p, kind) ? add_runner(p) : NULL;
    pthread_mutex_unlock(&p->mutex);

    if (spare != NULL) {
        start_spare(spare);
    }
    atomic_store_explicit(&r->shared_job_began_ns, clock_mono_ns(env_system_clock()), memory_order_relaxed);
    job->run(job);
    atomic_store_explicit(&r->shared_job_began_ns, 0, memory_order_relaxed);
    p->config.give_back(p->config.ctx, port->submitter, job);

    pthread_mutex_lock(&p->mutex);
    p->running[kind]--;
    p->busy--;
}

// It is called with the mutex, and gives it up meanwhile. Returns false if the thread is no longer needed.
static bool await_job(struct sync_pool *p)
{
    const bool is_alone = p->threads == 1;
    pthread_mutex_unlock(&p->mutex);
    const uint64_t until_ns = clock_mono_ns(env_system_clock()) + p->idle_ms * NS_PER_MS;
    const bool has_timed_out = !thread_await(&p->wake, is_alone ? UINT64_MAX : until_ns);
    pthread_mutex_lock(&p->mutex);
    return !has_timed_out || p->threads - p->busy == 1;
}

static void *run(void *arg)
{
    struct runner *r = arg;
    struct sync_pool *p = r->pool;
    pthread_setname_np(pthread_self(), p->config.name);
    pthread_mutex_lock(&p->mutex);
    for (bool is_needed = true; is_needed;) {
        sort_new_jobs(p);
        const enum sync_kind kind = next_kind(p);
        if (kind != SYNC_KINDS) {
            run_job(r, kind);
        } else {
            // A job that is left waits for one of its kind, whose thread will take it.
            is_needed = !p->is_stopping && await_job(p);
        }
    }
    remove_runner(r);
    const bool is_last = p->threads == 0;
    pthread_mutex_unlock(&p->mutex);
    if (is_last) {
        sem_post(&p->ended);
    }
    return NULL;
}

// ---- start and stop ----

static void pool_free(struct sync_pool *p)
{
    sem_destroy(&p->wake);
    sem_destroy(&p->ended);
    pthread_mutex_destroy(&p->mutex);
    free(p->ports);
    free(p);
}

enum rc sync_pool_start(const struct executor_config *config, uint32_t idle_ms, struct sync_pool **out)
{
    struct sync_pool *p = mem_zalloc(sizeof(*p));
    p->config = *config;
    p->idle_ms = idle_ms;
    p->ports = mem_alloc((size_t)config->submitters * SYNC_KINDS * sizeof(*p->ports));
    for (uint32_t i = 0; i < config->submitters * SYNC_KINDS; i++) {
        p->ports[i] = (struct port){
            .exec.submit = submit, .pool = p, .submitter = i / SYNC_KINDS, .kind = i % SYNC_KINDS};
    }
    for (int kind = 0; kind < SYNC_KINDS; kind++) {
        list_init(&p->waiting[kind]);
    }
    for (int i = 0; i < SYNC_POOL_THREADS_MAX; i++) {
        p->runners[i].pool = p;
    }
    inbox_init(&p->inbox);
    sem_init(&p->wake, 0, 0);
    sem_init(&p->ended, 0, 0);
    pthread_mutex_init(&p->mutex, NULL);
    const enum rc rc = thread_report(start_thread(add_runner(p)));
    if (rc != RC_OK) {
        pool_free(p);
        return rc;
    }
    *out = p;
    return RC_OK;
}

void sync_pool_stop(struct sync_pool *pool)
{
    pthread_mutex_lock(&pool->mutex);
    pool->is_stopping = true;
    for (uint32_t i = 0; i < pool->threads; i++) {
        sem_post(&pool->wake);
    }
    pthread_mutex_unlock(&pool->mutex);
    thread_await(&pool->ended, UINT64_MAX);
    pool_free(pool);
}

uint64_t sync_pool_job_age_ns(const struct sync_pool *pool)
{
    uint64_t oldest = UINT64_MAX;
    for (int i = 0; i < SYNC_POOL_THREADS_MAX; i++) {
        const uint64_t at = atomic_load_explicit(&pool->runners[i].shared_job_began_ns, memory_order_relaxed);
        if (at != 0) {
            oldest = min_u64(oldest, at);
        }
    }
    return oldest == UINT64_MAX ? 0 : clock_mono_ns(env_system_clock()) - oldest;
}

struct exec *sync_pool_port(struct sync_pool *pool, uint32_t submitter, enum sync_kind kind)
{
    assert(submitter < pool->config.submitters);
    assert(kind < SYNC_KINDS);
    return &pool->ports[submitter * SYNC_KINDS + kind].exec;
}
