// SPDX-License-Identifier: Apache-2.0
// load_messages puts a batch of messages (load_record.h) into one queue or stream without routing them, so
// that they keep their exchange, routing key and user-id. The answer's object has "confirmed", with a boolean
// for each message from the first on, and "failure" unless all were confirmed.
//
// With --reference the target is a stream, which drops the sequences that it already has. load_position
// gives the last of them.
#include "node/config/config.h"
#include "node/message/convert.h"
#include "node/mgmt/base64.h"
#include "node/mgmt/messages/load_record.h"
#include "node/mgmt/queues/stream_request.h"
#include "node/session/publisher.h"
#include "proto/amqp09/content.h"
#include <stdlib.h>

struct load {
    struct mgmt_request *request;
    struct queue_session *session;       // For a load without a reference.
    struct stream_publisher *publisher;  // For one with a reference.
    struct mgmt_timer timer;
    size_t sent;
    json_t *confirmed;
    json_t *failure;  // The first one, or NULL.
};

static void note_failure(struct load *l, const char *text)
{
    l->failure = l->failure ? l->failure : json_text(text);
}

static void finish(void *ctx)
{
    struct load *l = ctx;
    if (json_array_size(l->confirmed) < l->sent) {
        note_failure(l, "Warren did not confirm in time");
    }
    if (l->session) {
        queue_session_close(l->session);
    } else {
        stream_publisher_close(l->publisher);
    }
    mgmt_object(l->request, json_pack("{s:o, s:o*}", "confirmed", l->confirmed, "failure", l->failure));
    free(l);
}

static void finish_soon(struct load *l)
{
    list_remove(&l->timer.link);
    mgmt_after(l->request->mgmt, 0, finish, l, &l->timer);
}

static void note_outcome(struct load *l, bool is_confirmed)
{
    json_array_append_new(l->confirmed, json_boolean(is_confirmed));
    if (!is_confirmed) {
        note_failure(l, "Warren refused a message; the queue may be full or down");
    }
    if (json_array_size(l->confirmed) == l->sent) {
        finish_soon(l);
    }
}

static void on_settled(void *ctx, struct queue_session *s, uint64_t through, const uint64_t *rejected,
                       uint32_t rejected_count)
{
    (void)s;
    struct load *l = ctx;
    uint32_t next = 0;
    for (uint64_t number = json_array_size(l->confirmed) + 1; number <= through; number++) {
        const bool is_rejected = next < rejected_count && rejected[next] == number;
        next += is_rejected;
        note_outcome(l, !is_rejected);
    }
}

static void on_session_ended(void *ctx, struct queue_session *s, bool is_deleted)
{
    (void)s;
    note_failure(ctx, is_deleted ? "the queue was deleted in Warren" : "Warren cannot reach the queue");
    finish_soon(ctx);
}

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
    on_session_ended(ctx, NULL, true);
}

static void append_to_stream(struct load *l, uint64_t sequence, const struct queue_publish *p,
                             struct buf *head)
{
    const struct convert_message message = {
        .exchange = p->exchange, .routing_key = p->routing_keys[0], .header = p->header, .body = p->body};
    struct stream_entry entry = {.id = sequence, .body_more = p->body};
    head->len = 0;
    entry.has_filter = convert_to_amqp10(&message, head, &entry.filter);
    entry.body = buf_span(head);
    stream_publish(l->publisher, &entry);
}

static void send_record(struct load *l, const struct load_record *m, struct buf *scratch)
{
    const struct mgmt_config *config = &l->request->mgmt->config;
    const struct client_message message = {.exchange = m->exchange,
                                           .routing_key = m->routing_key,
                                           .properties = m->properties,
                                           .body = m->body,
                                           .properties_max =
                                               content_properties_max(config->settings->frame_max)};
    struct publication p;
    struct session_error error;
    if (m->body.len > config->settings->max_message_size) {
        l->failure = json_sprintf("a message of %zu bytes is above Warren's max_message_size", m->body.len);
        return;
    }
    if (!publication_prepare(config->sessions(config->ctx, 0), &message, &p, &error)) {
        note_failure(l, error.text);
        return;
    }
    // The sender gives up its own copy after the confirm, so even a transient message goes to disk.
    p.message.is_persistent = true;
    if (l->session) {
        queue_session_publish(l->session, &p.message);
    } else {
        append_to_stream(l, m->sequence, &p.message, scratch);
    }
    l->sent++;
}

static void send_batch(struct load *l)
{
    struct buf records = {0}, scratch = {0};
    if (!base64_decode(request_body(l->request), &records)) {
        note_failure(l, "the batch is not base64");
    }
    struct reader reader = reader_of(buf_span(&records));
    while (!l->failure && reader_left(&reader) > 0) {
        struct load_record record;
        if (load_record_read(&reader, &record)) {
            send_record(l, &record, &scratch);
        } else {
            note_failure(l, "the batch is cut off");
        }
    }
    buf_deinit(&records);
    buf_deinit(&scratch);
}

// Returns 0 after answering if the stream does not exist or the reference cannot be one.
static uint64_t referenced_stream(struct mgmt_request *r, struct span reference)
{
    if (reference.len == 0 || reference.len > STREAM_REFERENCE_MAX) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "a reference has 1 to %d bytes", STREAM_REFERENCE_MAX);
        return 0;
    }
    return request_stream(r, request_arg(r, 0));
}

static void load_messages(struct mgmt_request *r)
{
    static const struct queue_callbacks for_queue = {.settled = on_settled, .ended = on_session_ended};
    static const struct stream_publisher_callbacks for_stream = {on_stream_confirmed, on_stream_writable,
                                                                 on_stream_ended};
    if (r->mgmt->config.alarms->all != 0) {
        mgmt_fail(r, RC_BUSY, EXIT_TEMPFAIL, "Warren has a memory or disk alarm");
        return;
    }
    const char *reference = request_option(r, "reference", NULL);
    const uint64_t stream = reference ? referenced_stream(r, span_str(reference)) : 0;
    const struct broker_queue *q = reference ? NULL : request_queue(r);
    if (!stream && !q) {
        return;
    }
    struct load *l = mem_alloc(sizeof(*l));
    *l = (struct load){.request = r, .confirmed = json_array()};
    if (q) {
        l->session = queue_session_open(r->mgmt->queues, q->target, &for_queue, l);
    } else {
        l->publisher = stream_publisher_open(request_streams(r), stream, span_str(reference), &for_stream, l);
    }
    send_batch(l);
    mgmt_after(r->mgmt, l->sent > 0 ? request_left_ms(r) : 0, finish, l, &l->timer);
}

static void on_position(void *ctx, enum rc rc, bool is_known, uint64_t sequence)
{
    (void)is_known;
    if (rc == RC_OK) {
        mgmt_object(ctx, json_pack("{s:I}", "sequence", (json_int_t)sequence));
    } else {
        mgmt_stream_unavailable(ctx, rc);
    }
}

static void load_position(struct mgmt_request *r)
{
    const struct span reference = span_str(request_option(r, "reference", ""));
    const uint64_t stream = referenced_stream(r, reference);
    if (stream) {
        stream_query_sequence(request_streams(r), stream, reference, on_position, r);
    }
}

static const struct mgmt_op ops[] = {
    {.name = "load_messages",
     .run = load_messages,
     .usage = "QUEUE [--reference NAME]",
     .flags = MGMT_INTERNAL | MGMT_IN_VHOST},
    {.name = "load_position",
     .run = load_position,
     .usage = "STREAM --reference NAME",
     .flags = MGMT_INTERNAL | MGMT_IN_VHOST},
};
MGMT_SUBJECT(mgmt_load_ops, NULL, ops);
