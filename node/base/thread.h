// SPDX-License-Identifier: Apache-2.0
// Starting a thread on a host that may refuse it, and letting it wait for work. Any thread.
#pragma once
#include "node/base/rc.h"
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>

// As pthread_create. A failure is reported (host_trouble.h), and gives RC_EXHAUSTED.
MUST_USE enum rc thread_start(pthread_t *thread, void *(*run)(void *arg), void *arg);
// A thread with a small stack, which takes little of a limited address space. Returns 0 or an errno, and
// reports nothing.
MUST_USE int thread_try_small(pthread_t *thread, void *(*run)(void *arg), void *arg);
// Reports that a thread could not be started, unless `error` is 0.
enum rc thread_report(int error);
// Takes one from the semaphore. Returns false if the system's monotonic clock reaches `until_ns` first.
// UINT64_MAX sets no deadline.
bool thread_await(sem_t *semaphore, uint64_t until_ns);
