// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/messages/appender.h"
#include "node/mgmt/streams/stream_request.h"
#include "node/queue/stream/stream_copy.h"
#include <stdlib.h>

struct appender {
    struct mgmt_request *request;
    struct queue_session *session;  // One of these two is set.
    struct stream_publisher *publisher;
    struct mgmt_timer timer;
    uint64_t sent;
    struct buf confirmed;
    struct append_result result;
    appender_fn *done;
    void *ctx;
};

static void note_end(struct appender *a, enum append_end end)
{
    a->result.end = a->result.end == APPEND_CONFIRMED ? end : a->result.end;
}

static void report(void *ctx)
{
    struct appender *a = ctx;
    if (a->confirmed.len < a->sent) {
        note_end(a, APPEND_TIMED_OUT);
    }
    if (a->session) {
        queue_session_close(a->session);
    } else {
        stream_publisher_close(a->publisher);
    }
    a->result.confirmed = buf_span(&a->confirmed);
    a->done(a->ctx, &a->result);
    buf_deinit(&a->confirmed);
    free(a);
}

static void report_soon(struct appender *a)
{
    mgmt_timer_cancel(&a->timer);
    mgmt_after(a->request->mgmt, 0, report, a, &a->timer);
}

static void note_outcome(struct appender *a, bool is_confirmed)
{
    buf_u8(&a->confirmed, is_confirmed);
    a->result.confirmed_count += is_confirmed;
    if (!is_confirmed) {
        note_end(a, APPEND_REFUSED);
    }
    if (a->confirmed.len == a->sent) {
        report_soon(a);
    }
}

static void note_gone(struct appender *a, enum append_end why)
{
    if (a->confirmed.len < a->sent) {
        note_end(a, why);
        report_soon(a);
    }
}

static struct appender *create(struct mgmt_request *r)
{
    struct appender *a = mem_zalloc(sizeof(*a));
    a->request = r;
    return a;
}

void appender_finish(struct appender *a, appender_fn *done, void *ctx)
{
    a->done = done;
    a->ctx = ctx;
    mgmt_after(a->request->mgmt, a->sent > 0 ? request_left_ms(a->request) : 0, report, a, &a->timer);
}

// ---- queues ----

static void on_settled(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected,
                       uint32_t rejected_count)
{
    (void)s;
    struct appender *a = ctx;
    uint32_t next = 0;
    for (uint64_t number = a->confirmed.len + 1; number <= through; number++) {
        const bool is_rejected = next < rejected_count && rejected[next] == number;
        next += is_rejected;
        note_outcome(a, !is_rejected);
    }
}

static void on_session_ended(void *ctx, struct queue_session *s, bool is_deleted)
{
    (void)s;
    note_gone(ctx, is_deleted ? APPEND_DELETED : APPEND_UNREACHABLE);
}

struct appender *appender_to_queue(struct mgmt_request *r, const struct broker_queue *q)
{
    static const struct queue_callbacks callbacks = {.settled = on_settled, .ended = on_session_ended};
    struct appender *a = create(r);
    a->session = queue_session_open(r->mgmt->queues, q->target, &callbacks, a);
    return a;
}

void appender_message(struct appender *a, const struct queue_publish *p)
{
    a->sent = queue_session_publish(a->session, p);
}

// ---- streams ----

static void on_stream_confirmed(void *ctx, const uint64_t *ids, uint32_t count)
{
    (void)ids;
    for (uint32_t i = 0; i < count; i++) {
        note_outcome(ctx, true);
    }
}

static void on_stream_writable(void *ctx)
{
    (void)ctx;  // The whole batch is handed in at once.
}

static void on_stream_ended(void *ctx)
{
    note_gone(ctx, APPEND_DELETED);
}

struct appender *appender_to_stream(struct mgmt_request *r, uint64_t stream, struct span reference)
{
    static const struct stream_publisher_callbacks callbacks = {on_stream_confirmed, on_stream_writable,
                                                                on_stream_ended};
    struct appender *a = create(r);
    a->publisher = stream_publisher_open(request_streams(r), stream, reference, &callbacks, a);
    return a;
}

void appender_entry(struct appender *a, const struct stream_entry *entry)
{
    stream_publish(a->publisher, entry);
    a->sent++;
}

void appender_copy(struct appender *a, struct span encoded)
{
    stream_publish_copy(a->publisher, encoded);
    a->sent++;
}
