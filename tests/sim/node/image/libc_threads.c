// SPDX-License-Identifier: Apache-2.0
// The C library's threads, mutexes and semaphores, for a simulated node.
#include "node/base/units.h"
#include "tests/sim/node/kernel.h"
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>

// What a pthread_t points to. That of a detached thread stays until the process ends.
struct posix_thread {
    void *(*fn)(void *arg);
    void *arg;
    bool has_ended;
};

static void run_thread(void *arg)
{
    struct posix_thread *t = arg;
    t->fn(t->arg);
    t->has_ended = true;
    kernel_wake(t);
}

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*fn)(void *), void *arg)
{
    (void)attributes;
    const int error = kernel_call_error(CALL_THREAD, "");
    if (error != 0) {
        return error;
    }
    struct posix_thread *t = mem_alloc(sizeof(*t));
    *t = (struct posix_thread){.fn = fn, .arg = arg};
    *thread = (pthread_t)t;
    kernel_start_thread(run_thread, t);
    return 0;
}

int pthread_join(pthread_t thread, void **result)
{
    assert(!result);
    struct posix_thread *t = (struct posix_thread *)thread;
    while (!t->has_ended) {
        kernel_wait(t, UINT64_MAX);
    }
    free(t);
    return 0;
}

int pthread_detach(pthread_t thread)
{
    (void)thread;
    return 0;
}

pthread_t pthread_self(void)
{
    return (pthread_t)kernel_self();
}

int pthread_setname_np(pthread_t thread, const char *name)
{
    assert(thread == pthread_self());
    kernel_name_thread(name);
    return 0;
}

// ---- mutexes ----

// Lies in a pthread_mutex_t, whose static initialiser is all zeros.
struct mutex {
    bool is_locked, has_waiters;
};

int pthread_mutex_init(pthread_mutex_t *mutex, const pthread_mutexattr_t *attributes)
{
    assert(!attributes);
    *(struct mutex *)mutex = (struct mutex){0};
    return 0;
}

int pthread_mutex_destroy(pthread_mutex_t *mutex)
{
    assert(!((struct mutex *)mutex)->is_locked);
    return 0;
}

int pthread_mutex_lock(pthread_mutex_t *mutex)
{
    struct mutex *m = (struct mutex *)mutex;
    while (m->is_locked) {
        m->has_waiters = true;
        kernel_wait(m, UINT64_MAX);
    }
    m->is_locked = true;
    return 0;
}

int pthread_mutex_unlock(pthread_mutex_t *mutex)
{
    struct mutex *m = (struct mutex *)mutex;
    assert(m->is_locked);
    if (m->has_waiters) {
        kernel_wake(m);
    }
    *m = (struct mutex){0};
    return 0;
}

// ---- semaphores ----

int sem_init(sem_t *semaphore, int is_shared, unsigned value)
{
    assert(!is_shared);
    *(unsigned *)semaphore = value;
    return 0;
}

int sem_destroy(sem_t *semaphore)
{
    (void)semaphore;
    return 0;
}

int sem_post(sem_t *semaphore)
{
    ++*(unsigned *)semaphore;
    kernel_wake(semaphore);
    return 0;
}

static int take(sem_t *semaphore, uint64_t until_ns)
{
    unsigned *count = (unsigned *)semaphore;
    while (*count == 0) {
        kernel_wait(semaphore, until_ns);
        if (*count == 0 && kernel_mono_ns() >= until_ns) {
            errno = ETIMEDOUT;
            return -1;
        }
    }
    --*count;
    return 0;
}

int sem_wait(sem_t *semaphore)
{
    return take(semaphore, UINT64_MAX);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *until)
{
    assert(clock == CLOCK_MONOTONIC);
    return take(semaphore, (uint64_t)until->tv_sec * NS_PER_S + (uint64_t)until->tv_nsec);
}
