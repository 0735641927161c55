// SPDX-License-Identifier: Apache-2.0
// replay, and plan_replay, which is its dry run (docs/reference/browse-and-redrive.md).
#include "node/mgmt/messages/message_job.h"
#include "node/mgmt/messages/message_page.h"
#include <stdio.h>

static json_t *answer_of(const struct message_job *j)
{
    struct buf warning = {0};
    if (j->skipped > 0) {
        buf_printf(&warning, "%lld messages were left out. The first reason: %s.", j->skipped,
                   json_string_value(j->skip_reason));
    }
    json_int_t missed = 0;
    if (!j->is_at_end) {
        buf_printf(&warning, "%sMore may follow; continue with --after %llu", warning.len > 0 ? " " : "",
                   (unsigned long long)message_job_next(j));
    } else if (j->counted > j->searched + j->unreadable) {
        missed = j->counted - j->searched - j->unreadable;
        buf_printf(&warning, "%s%lld kept messages were removed before the replay reached them.",
                   warning.len > 0 ? " " : "", missed);
    }
    message_page_warn_unreadable(&warning, j->unreadable);
    json_t *object =
        json_pack("{s:I, s:I, s:I, s:I, s:I, s:o}", "matched", j->matched, "replayed", j->replayed, "skipped",
                  j->skipped, "unreadable", j->unreadable, "missed", missed, "next",
                  j->is_at_end ? json_null() : json_integer((json_int_t)message_job_next(j)));
    json_t *answer = json_pack("{s:i, s:o, s:o*, s:o}", "exit", EXIT_OK, "message",
                               json_sprintf("Replayed %lld messages.", j->replayed), "warning",
                               warning.len > 0 ? json_span(buf_span(&warning)) : NULL, "object", object);
    buf_deinit(&warning);
    return answer;
}

// The originals stay, so a replay that is simply run again would copy them all again.
static void on_done(struct message_job *j, json_t *error)
{
    char prefix[120] = "";
    if (j->action == MESSAGES_REPLAY && j->after > 0) {
        snprintf(prefix, sizeof(prefix),
                 "stopped after %lld messages, and can be continued with --after %llu: ", j->replayed,
                 (unsigned long long)message_job_next(j));
    } else if (j->action == MESSAGES_REPLAY) {
        snprintf(prefix, sizeof(prefix), "stopped after %lld messages: ", j->replayed);
    }
    if (error) {
        message_job_fail(j, prefix, error);
    } else {
        mgmt_answer(j->request, answer_of(j));
    }
    message_job_destroy(j);
}

// Kept messages can reach their limits between two steps. Only a count from before shows that some are
// missing.
static void on_counted(struct message_job *j, json_t *error)
{
    if (error) {
        on_done(j, error);
        return;
    }
    j->action = MESSAGES_REPLAY;
    j->counted = j->searched;
    j->searched = 0;
    j->after = j->filter.after;
    message_job_run(j, on_done);
}

// Returns false after answering.
static bool check(struct message_job *j)
{
    struct mgmt_request *r = j->request;
    if (!message_job_may_copy(j) || !request_has_feature(r, FEATURE_MESSAGE_ENCODINGS) ||
        !request_is_deliberate(r)) {
        return false;
    }
    if (j->is_log && !j->destination) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE,
                  "Error (argument validation): a stream is replayed into a queue; name that with --to");
        return false;
    }
    if (!j->is_log && !j->keeps_messages) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, MESSAGES_NOT_KEPT);
        return false;
    }
    return true;
}

static void start(struct mgmt_request *r, enum message_action action)
{
    struct message_job *j = message_job_create(r, action);
    if (!j) {
        return;
    }
    j->destination = request_option(r, "to", NULL);
    if (!check(j)) {
        message_job_destroy(j);
    } else if (action == MESSAGES_REPLAY && !j->is_log) {
        j->action = MESSAGES_COUNT_KEPT;
        message_job_run(j, on_counted);
    } else {
        message_job_run(j, on_done);
    }
}

static void replay(struct mgmt_request *r)
{
    start(r, MESSAGES_REPLAY);
}

static void plan_replay(struct mgmt_request *r)
{
    start(r, MESSAGES_PLAN_REPLAY);
}

#define USAGE                                                                                                \
    "QUEUE [--to QUEUE] " MESSAGE_CONTENT_USAGE                                                              \
    " [--reason REASON] [--offset OFFSET] [--ids IDS] [--after ID] [--limit COUNT] [--all]"

static const struct mgmt_op ops[] = {
    {.name = "replay",
     .run = replay,
     .usage = USAGE,
     .help =
         "Enqueues copies of the chosen messages that a queue has kept, or that a stream holds. They come in "
         "their first order, and have the header x-replayed-from. A stream needs --to.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST | MGMT_CHANGES | MGMT_KEEPS_METADATA,
     .timeout_s = 3600},
    {.name = "plan_replay",
     .run = plan_replay,
     .usage = USAGE,
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST | MGMT_INTERNAL,
     .timeout_s = 3600},
};
MGMT_SUBJECT(mgmt_replay_ops, "Queues", ops);
