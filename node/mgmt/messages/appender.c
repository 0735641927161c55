// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/messages/appender.h"
#include "node/queue/queue_export.h"
#include <stdlib.h>

struct appender {
    struct queue_session *session;  // NULL once it has ended.
    uint64_t sent;
    struct buf confirmed;
    struct append_result result;
    void (*idle)(void *ctx);
    void *idle_ctx;
    struct {  // Set by appender_finish.
        struct mgmt *mgmt;
        struct mgmt_timer timer;
        appender_fn *done;
        void *ctx;
    } batch;
};

static void note_end(struct appender *a, enum append_end end)
{
    a->result.end = a->result.end == APPEND_CONFIRMED ? end : a->result.end;
}

static void on_settled(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected,
                       uint32_t rejected_count)
{
    (void)s;
    struct appender *a = ctx;
    const bool was_waiting = appender_is_waiting(a);
    uint32_t next = 0;
    for (uint64_t number = a->confirmed.len + 1; number <= through; number++) {
        const bool is_rejected = next < rejected_count && rejected[next] == number;
        next += is_rejected;
        buf_u8(&a->confirmed, !is_rejected);
        a->result.confirmed_count += !is_rejected;
    }
    if (next > 0) {
        note_end(a, APPEND_REFUSED);
    }
    if (was_waiting && !appender_is_waiting(a)) {
        a->idle(a->idle_ctx);
    }
}

static void on_ended(void *ctx, struct queue_session *s, bool is_deleted)
{
    struct appender *a = ctx;
    const bool was_waiting = appender_is_waiting(a);
    queue_session_close(s, QUEUE_END_FINISHED);
    a->session = NULL;
    if (was_waiting ||
        !a->batch.done) {  // A batch that is complete is not spoiled by what happens afterwards.
        note_end(a, is_deleted ? APPEND_DELETED : APPEND_UNREACHABLE);
    }
    if (was_waiting) {
        a->idle(a->idle_ctx);
    }
}

static const struct queue_callbacks callbacks = {.settled = on_settled, .ended = on_ended};

struct appender *appender_open(struct queue_service *queues, const struct queue_target *t)
{
    struct appender *a = mem_zalloc(sizeof(*a));
    a->session = queue_session_open(queues, t, &callbacks, a);
    return a;
}

struct appender *appender_open_import(struct queue_service *queues, const struct queue_target *t,
                                      struct span reference)
{
    struct appender *a = mem_zalloc(sizeof(*a));
    a->session = queue_import_open(queues, t, reference, &callbacks, a);
    return a;
}

void appender_message(struct appender *a, const struct queue_publish *p)
{
    a->sent = queue_session_publish(a->session, p);
}

void appender_part(struct appender *a, struct span part)
{
    a->sent = queue_import_part(a->session, part);
}

void appender_numbered(struct appender *a, uint64_t sequence, const struct queue_publish *p)
{
    a->sent = queue_import_numbered(a->session, sequence, p);
}

void appender_on_idle(struct appender *a, void (*idle)(void *ctx), void *ctx)
{
    a->idle = idle;
    a->idle_ctx = ctx;
}

bool appender_is_waiting(const struct appender *a)
{
    return a->session && a->confirmed.len < a->sent;
}

bool appender_has_ended(const struct appender *a)
{
    return !a->session;
}

struct append_result appender_result(const struct appender *a)
{
    struct append_result result = a->result;
    result.confirmed = buf_span(&a->confirmed);
    return result;
}

void appender_close(struct appender *a)
{
    if (a->session) {
        queue_session_close(a->session, QUEUE_END_FINISHED);
    }
    buf_deinit(&a->confirmed);
    free(a);
}

// ---- one batch of a request ----

static void report(void *ctx)
{
    struct appender *a = ctx;
    if (appender_is_waiting(a)) {
        note_end(a, APPEND_TIMED_OUT);
    }
    const struct append_result result = appender_result(a);
    a->batch.done(a->batch.ctx, &result);
    appender_close(a);
}

static void report_soon(void *ctx)
{
    struct appender *a = ctx;
    mgmt_timer_cancel(&a->batch.timer);
    mgmt_after(a->batch.mgmt, 0, report, a, &a->batch.timer);
}

void appender_finish(struct appender *a, struct mgmt_request *r, appender_fn *done, void *ctx)
{
    a->batch.mgmt = r->mgmt;
    a->batch.done = done;
    a->batch.ctx = ctx;
    appender_on_idle(a, report_soon, a);
    mgmt_after(r->mgmt, appender_is_waiting(a) ? request_left_ms(r) : 0, report, a, &a->batch.timer);
}
