// SPDX-License-Identifier: Apache-2.0
// Troubles belong to the process, as its log does, so there is one record for each temporary result code.
#include "node/base/host_trouble.h"
#include "node/base/env.h"
#include "node/base/log.h"
#include "node/base/units.h"
#include <assert.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>

enum { LOG_EVERY_MS = 10000, LASTING_MS = 500 };

struct record {
    struct host_trouble trouble;
    uint64_t began_ms;
    uint64_t over_at_ms;  // It is 0 before the first report.
    uint64_t log_at_ms;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct record no_space, exhausted, inaccessible;  // Under the mutex.

static struct record *record_of(enum rc rc)
{
    assert(host_error_is_temporary(rc));
    if (rc == RC_NO_SPACE) {
        return &no_space;
    }
    return rc == RC_EXHAUSTED ? &exhausted : &inaccessible;
}

static uint64_t now_ms(void)
{
    return clock_mono_ns(env_system_clock()) / NS_PER_MS;
}

void host_trouble_report_text(enum rc rc, const char *format, ...)
{
    struct host_trouble trouble = {.rc = rc};
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(trouble.text, sizeof(trouble.text), format, arguments);
    va_end(arguments);

    struct record *r = record_of(rc);
    const uint64_t now = now_ms();
    pthread_mutex_lock(&mutex);
    if (now >= r->over_at_ms) {
        r->began_ms = now;
        r->log_at_ms = now;
    }
    trouble.lasted_ms =
        now > r->began_ms ? now - r->began_ms : 0;  // Another thread may have overtaken this one.
    r->trouble = trouble;
    r->over_at_ms = now + HOST_TROUBLE_OVER_MS;
    const bool is_logged = now >= r->log_at_ms;
    if (is_logged) {
        r->log_at_ms = now + LOG_EVERY_MS;
    }
    pthread_mutex_unlock(&mutex);
    if (is_logged) {
        log_error("%s", trouble.text);
    }
}

enum rc host_trouble_report(enum host_call call, int error, const char *verb, const char *object)
{
    const enum rc rc = host_error_rc(call, error);
    if (host_error_is_temporary(rc)) {
        host_trouble_report_text(rc, "cannot %s %s: %s", verb, object, strerror(error));
    }
    return rc;
}

bool host_trouble_find(enum rc rc, struct host_trouble *out)
{
    const struct record *r = record_of(rc);
    const uint64_t now = now_ms();
    pthread_mutex_lock(&mutex);
    const bool is_current = now < r->over_at_ms;
    *out = r->trouble;
    pthread_mutex_unlock(&mutex);
    return is_current;
}

bool host_trouble_find_lasting(struct host_trouble *out)
{
    static const enum rc codes[] = {RC_INACCESSIBLE, RC_EXHAUSTED, RC_NO_SPACE};
    for (size_t i = 0; i < sizeof(codes) / sizeof(codes[0]); i++) {
        if (host_trouble_find(codes[i], out) && out->lasted_ms >= LASTING_MS) {
            return true;
        }
    }
    return false;
}
