// SPDX-License-Identifier: Apache-2.0
#include "node/base/thread.h"
#include "node/base/host_trouble.h"
#include <string.h>

enum { SMALL_STACK_BYTES = 1 << 20 };

enum rc thread_report(int error)
{
    if (error == 0) {
        return RC_OK;
    }
    host_trouble_report_text(
        RC_EXHAUSTED,
        "cannot start a thread: %s; the limit of threads (ulimit -u, TasksMax, pids.max) or of "
        "memory is reached",
        strerror(error));
    return RC_EXHAUSTED;
}

enum rc thread_start(pthread_t *thread, void *(*run)(void *arg), void *arg)
{
    return thread_report(pthread_create(thread, NULL, run, arg));
}

int thread_try_small(pthread_t *thread, void *(*run)(void *arg), void *arg)
{
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, SMALL_STACK_BYTES);
    const int error = pthread_create(thread, &attributes, run, arg);
    pthread_attr_destroy(&attributes);
    return error;
}
