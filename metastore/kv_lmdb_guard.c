// SPDX-License-Identifier: Apache-2.0
// LMDB has no checksums, and a damaged file makes it fault or abort. This turns that into a result (kv.h).
#include "metastore/kv.h"
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>

static sigjmp_buf guard_jump;
static volatile sig_atomic_t guard_is_set;
static pthread_t guard_thread;

static void guard_signal(int sig)
{
    // A fault of another thread is what it always is.
    if (guard_is_set && pthread_equal(pthread_self(), guard_thread)) {
        siglongjmp(guard_jump, sig);
    }
    signal(sig, SIG_DFL);
    raise(sig);
}

enum rc kv_lmdb_guard(enum rc (*fn)(void *ctx), void *ctx, bool *is_lost)
{
    static const int signals[] = {SIGSEGV, SIGBUS, SIGABRT, SIGFPE};
    enum { COUNT = sizeof(signals) / sizeof(signals[0]) };
    struct sigaction old[COUNT];
    struct sigaction action = {.sa_handler = guard_signal, .sa_flags = SA_NODEFER};
    sigemptyset(&action.sa_mask);
    assert(!guard_is_set);
    volatile enum rc rc = RC_CORRUPT;
    volatile int i;
    if (sigsetjmp(guard_jump, 1) == 0) {
        for (i = 0; i < COUNT; i++) {
            sigaction(signals[i], &action, &old[i]);
        }
        guard_thread = pthread_self();
        guard_is_set = 1;
        rc = fn(ctx);
        *is_lost = false;
    } else {
        rc = RC_CORRUPT;
        *is_lost = true;
    }
    guard_is_set = 0;
    for (i = 0; i < COUNT; i++) {
        sigaction(signals[i], &old[i], NULL);
    }
    return rc;
}
