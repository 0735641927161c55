// SPDX-License-Identifier: Apache-2.0
// load_messages puts a batch of messages (load_record.h) into one queue or stream without routing them, so
// that they keep their exchange, routing key and user-id. The answer's object has "confirmed", with a boolean
// for each message from the first on, and "failure" unless all were confirmed.
//
// With --reference the target is a stream, which drops the sequences that it already has.
// streams/load_position.c gives the last of them.
#include "node/base/base64.h"
#include "node/config/config.h"
#include "node/mgmt/messages/appender.h"
#include "node/mgmt/messages/load_record.h"
#include "node/mgmt/streams/stream_request.h"
#include "node/session/publisher.h"
#include <stdlib.h>

struct load {
    struct mgmt_request *request;
    struct appender *appender;
    bool has_reference;
    json_t *failure;  // The first one, or NULL.
};

static void note_failure(struct load *l, const char *text)
{
    l->failure = l->failure ? l->failure : json_text(text);
}

static void on_appended(void *ctx, const struct append_result *result)
{
    static const char *const failures[] = {[APPEND_REFUSED] =
                                               "Warren refused a message; the queue may be full or down",
                                           [APPEND_DELETED] = "the queue was deleted in Warren",
                                           [APPEND_UNREACHABLE] = "Warren cannot reach the queue",
                                           [APPEND_TIMED_OUT] = "Warren did not confirm in time"};
    struct load *l = ctx;
    if (result->end != APPEND_CONFIRMED) {
        note_failure(l, failures[result->end]);
    }
    json_t *confirmed = json_array();
    for (size_t i = 0; i < result->confirmed.len; i++) {
        json_array_append_new(confirmed, json_boolean(result->confirmed.ptr[i]));
    }
    mgmt_object(l->request, json_pack("{s:o, s:o*}", "confirmed", confirmed, "failure", l->failure));
    free(l);
}

static void send_record(struct load *l, const struct load_record *m)
{
    const struct mgmt_config *config = &l->request->mgmt->config;
    const struct client_message message = {.exchange = m->exchange,
                                           .routing_key = m->routing_key,
                                           .properties = m->properties,
                                           .body = m->body,
                                           .properties_max =
                                               message_properties_max(config->settings->frame_max)};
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
    if (l->has_reference) {
        appender_numbered(l->appender, m->sequence, &p.message);
    } else {
        appender_message(l->appender, &p.message);
    }
}

static void send_batch(struct load *l)
{
    struct buf records = {0};
    if (!base64_decode(request_body(l->request), &records)) {
        note_failure(l, "the batch is not base64");
    }
    struct reader reader = reader_of(buf_span(&records));
    while (!l->failure && reader_left(&reader) > 0) {
        struct load_record record;
        if (load_record_read(&reader, &record)) {
            send_record(l, &record);
        } else {
            note_failure(l, "the batch is cut off");
        }
    }
    buf_deinit(&records);
}

static void load_messages(struct mgmt_request *r)
{
    if (r->mgmt->config.alarms->all != 0) {
        mgmt_fail(r, RC_BUSY, EXIT_TEMPFAIL, "Warren has a memory or disk alarm");
        return;
    }
    const char *reference = request_option(r, "reference", NULL);
    const bool is_refused = reference && request_referenced_stream(r, span_str(reference)) == 0;
    const struct broker_queue *q = is_refused ? NULL : request_queue(r);
    if (!q) {
        return;
    }
    struct load *l = mem_alloc(sizeof(*l));
    *l = (struct load){.request = r,
                       .appender = reference
                                       ? appender_open_import(r->mgmt->queues, q->target, span_str(reference))
                                       : appender_open(r->mgmt->queues, q->target),
                       .has_reference = reference != NULL};
    send_batch(l);
    appender_finish(l->appender, r, on_appended, l);
}

static const struct mgmt_op ops[] = {
    {.name = "load_messages",
     .run = load_messages,
     .usage = "QUEUE [--reference NAME]",
     .flags = MGMT_INTERNAL | MGMT_IN_VHOST},
};
MGMT_SUBJECT(mgmt_load_ops, NULL, ops);
