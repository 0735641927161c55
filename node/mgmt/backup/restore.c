// SPDX-License-Identifier: Apache-2.0
// The node's side of `warrenctl restore`: whether a queue is empty, and appending one batch to it.
#include "node/mgmt/backup/backup.h"
#include "node/mgmt/queues/stream_request.h"
#include "node/queue/stream/stream_copy.h"
#include <stdlib.h>

enum { PROBE_MS = 10000 };

// ---- restore_probe ----

static void answer_probe(struct mgmt_request *r, enum rc rc, bool is_empty)
{
    if (rc == RC_OK) {
        mgmt_answer(r, json_pack("{s:i, s:b}", "exit", EXIT_OK, "is_empty", is_empty));
    } else {
        mgmt_fail(r, RC_NOT_CONNECTED, EXIT_UNAVAILABLE, "it has no leader: %s", rc_text(rc));
    }
}

static void on_info(void *ctx, enum rc rc, const struct queue_info *info)
{
    answer_probe(ctx, rc,
                 rc == RC_OK && info->ready + info->unacked + info->delayed + info->dead_letters == 0);
}

static void on_stats(void *ctx, enum rc rc, const struct stream_stats *stats)
{
    answer_probe(ctx, rc, stats->written_end == 0);
}

static void restore_probe(struct mgmt_request *r)
{
    const struct broker_queue *q = request_backup_queue(r);
    if (q && queue_type_traits(q->type)->is_log) {
        stream_query_stats(request_streams(r), q->target->group, 0, PROBE_MS, on_stats, r);
    } else if (q) {
        queue_info_get(r->mgmt->queues, q->target, PROBE_MS, on_info, r);
    }
}

// ---- restore_write ----

struct writing {
    struct mgmt_request *request;
    struct queue_session *session;  // One of these two is set.
    struct stream_publisher *publisher;
    struct mgmt_timer timer;
    uint64_t messages, sent, confirmed;
};

static void finish(struct writing *w, const char *failure)
{
    list_remove(&w->timer.link);
    if (w->session) {
        queue_session_close(w->session);
    } else {
        stream_publisher_close(w->publisher);
    }
    if (failure) {
        mgmt_fail(w->request, RC_NOT_CONNECTED, EXIT_TEMPFAIL, "%s", failure);
    } else {
        mgmt_answer(w->request,
                    json_pack("{s:i, s:I}", "exit", EXIT_OK, "messages", (json_int_t)w->messages));
    }
    free(w);
}

static void on_timeout(void *ctx)
{
    finish(ctx, "the messages were not confirmed in time");
}

static void on_settled(void *ctx, struct queue_session *session, uint64_t through, const uint64_t *rejected,
                       uint32_t rejected_count)
{
    (void)session;
    (void)rejected;
    struct writing *w = ctx;
    if (rejected_count > 0 || through == w->sent) {
        finish(w, rejected_count > 0 ? "it refused messages; it may be at its length limit" : NULL);
    }
}

static void on_session_ended(void *ctx, struct queue_session *session, bool is_deleted)
{
    (void)session;
    finish(ctx, is_deleted ? "it was deleted" : "it cannot be reached");
}

static void write_messages(struct writing *w, const struct broker_queue *q, struct span batch)
{
    static const struct queue_callbacks callbacks = {.settled = on_settled, .ended = on_session_ended};
    struct mgmt *c = w->request->mgmt;
    w->session = queue_session_open(c->queues, q->target, &callbacks, w);
    struct reader r = reader_of(batch);
    struct buf keys = {0};
    const int64_t now_ms = host_wall_ms(c->config.host);
    for (struct queue_scanned m; reader_left(&r) > 0 && backup_message_read(&r, &keys, &m);) {
        struct queue_publish p = queue_publish_of(&m.message);
        p.expiry_ms = m.ttl_ms;
        p.delay_ms = m.due_ms > now_ms ? m.due_ms - now_ms : 0;
        w->sent = queue_session_publish(w->session, &p);
    }
    buf_deinit(&keys);
}

static void on_copy_confirmed(void *ctx, const uint64_t *ids, uint32_t count)
{
    (void)ids;
    struct writing *w = ctx;
    w->confirmed += count;
    if (w->confirmed == w->sent) {
        finish(w, NULL);
    }
}

static void on_writable(void *ctx)
{
    (void)ctx;  // The whole batch is handed in at once.
}

static void on_stream_ended(void *ctx)
{
    finish(ctx, "it was deleted");
}

static void write_copies(struct writing *w, const struct broker_queue *q, struct span batch)
{
    static const struct stream_publisher_callbacks callbacks = {on_copy_confirmed, on_writable,
                                                                on_stream_ended};
    w->publisher =
        stream_publisher_open(request_streams(w->request), q->target->group, span_str(""), &callbacks, w);
    for (size_t at = 0, size; at < batch.len; at += size, w->sent++) {
        struct stream_copy copy;
        size = stream_copy_decode(span_of(batch.ptr + at, batch.len - at), &copy);
        stream_publish_copy(w->publisher, span_of(batch.ptr + at, size));
    }
}

static void restore_write(struct mgmt_request *r)
{
    const struct broker_queue *q = request_backup_queue(r);
    if (!q) {
        return;
    }
    const bool is_stream = queue_type_traits(q->type)->is_log;
    const struct span batch = json_attachment(r->request);
    uint64_t count = 0;
    if (r->mgmt->config.alarms->all != 0) {
        mgmt_answer(r, json_pack("{s:i, s:s, s:b}", "exit", EXIT_TEMPFAIL, "error",
                                 "publishing is blocked by a memory or disk alarm", "again", true));
    } else if (batch.len == 0 || !backup_batch_check(batch, is_stream, &count)) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the batch is malformed, or is for another type of queue");
    } else {
        struct writing *w = mem_alloc(sizeof(*w));
        *w = (struct writing){.request = r, .messages = count};
        mgmt_after(r->mgmt, request_left_ms(r), on_timeout, w, &w->timer);
        (is_stream ? write_copies : write_messages)(w, q, batch);
    }
}

static const struct mgmt_op ops[] = {
    {.name = "restore_probe", .run = restore_probe, .flags = MGMT_INTERNAL | MGMT_IN_VHOST},
    {.name = "restore_write", .run = restore_write, .flags = MGMT_INTERNAL | MGMT_IN_VHOST | MGMT_CHANGES},
};
MGMT_SUBJECT(mgmt_restore_ops, NULL, ops);
