// SPDX-License-Identifier: Apache-2.0
// browse, delete_messages, move_messages and redrive (docs/reference/browse-and-redrive.md).
#include "node/mgmt/messages/message_job.h"
#include <stdio.h>

// ---- answers ----

static json_t *text_of(uint64_t number)
{
    return json_sprintf("%llu", (unsigned long long)number);
}

static json_t *page_answer(const struct message_job *j)
{
    json_t *page = json_pack("{s:O, s:o, s:I, s:I}", "messages", j->messages, "next",
                             j->is_at_end ? json_null() : json_integer((json_int_t)message_job_next(j)),
                             "searched", j->searched, "unreadable", j->unreadable);
    if (j->extent) {
        json_object_update(page, j->extent);
    }
    return message_job_page(j, page,
                            json_pack("{s:o, s:o, s:o}", "after", text_of(message_job_next(j)), "last",
                                      text_of(j->last), "now", text_of(j->filter.now_ms)));
}

static json_t *removal_answer(const struct message_job *j)
{
    struct buf warning = {0};
    const json_int_t taken = j->matched - j->skipped - j->removed;
    if (j->skipped > 0) {
        buf_printf(&warning, "%lld messages were left in the queue. The first reason: %s.", j->skipped,
                   json_string_value(j->skip_reason));
    }
    if (taken > 0) {
        buf_printf(&warning, "%s%lld messages were delivered or expired meanwhile%s.",
                   warning.len > 0 ? " " : "", taken,
                   j->action == MESSAGES_MOVE ? ", and their copies have arrived too" : "");
    }
    const char *spared = NULL;  // It is in the object too, since HTTP shows nothing else.
    if (j->action == MESSAGES_DELETE && j->keeps_messages &&
        message_filter_spares_kept(j->request->request)) {
        spared = MESSAGES_KEPT_SPARED;
        buf_printf(&warning, "%s%s", warning.len > 0 ? " " : "", spared);
    }
    json_t *answer = json_pack(
        "{s:i, s:o, s:o*, s:{s:I, s:I, s:I, s:s*}}", "exit", EXIT_OK, "message",
        json_sprintf("%s %lld messages.", j->action == MESSAGES_MOVE ? "Moved" : "Deleted", j->removed),
        "warning", warning.len > 0 ? json_span(buf_span(&warning)) : NULL, "object", "matched", j->matched,
        "removed", j->removed, "skipped", j->skipped, "warning", spared);
    buf_deinit(&warning);
    return answer;
}

static void answer_job(const struct message_job *j)
{
    json_t *answer = j->messages ? page_answer(j) : removal_answer(j);
    const bool may_be_cut = strlen(request_option(j->request, "group", "")) >= GROUP_KEY_LISTED_MAX - 3;
    if (j->is_at_end && j->matched == 0 && may_be_cut) {
        json_object_set_new(
            answer, "warning",
            json_string("no message matches. A listing cuts long keys off, so give the whole key."));
    }
    if (j->filter.states == MESSAGE_STATES_KEPT && !j->keeps_messages) {
        json_object_set_new(answer, "warning", json_string(MESSAGES_NOT_KEPT));
    }
    mgmt_answer(j->request, answer);
}

static void on_done(struct message_job *j, json_t *error)
{
    if (error) {
        char prefix[80];
        snprintf(prefix, sizeof(prefix), "stopped after %lld messages, and can be run again: ", j->removed);
        message_job_fail(j, j->messages ? "" : prefix, error);
    } else {
        answer_job(j);
    }
    message_job_destroy(j);
}

// ---- requests ----

// Returns false after answering.
static bool check_removal(struct message_job *j)
{
    struct mgmt_request *r = j->request;
    if (j->action == MESSAGES_MOVE && !message_job_may_copy(j)) {
        return false;
    }
    if (!feature_is_enabled(FEATURE_MESSAGE_REMOVAL, broker_level(r->mgmt->broker))) {
        mgmt_fail(r, RC_UNSUPPORTED, EXIT_UNAVAILABLE, "%s until every node runs this version of Warren",
                  feature_refusal(FEATURE_MESSAGE_REMOVAL));
        return false;
    }
    return strcmp(r->op->name, "redrive") == 0 || request_is_deliberate(r);
}

static void start(struct mgmt_request *r, enum message_action action)
{
    struct message_job *j = message_job_create(r, action);
    if (!j) {
        return;
    }
    j->destination = request_arg(r, 1);
    if (action == MESSAGES_BROWSE || check_removal(j)) {
        message_job_run(j, on_done);
    } else {
        message_job_destroy(j);
    }
}

static void browse(struct mgmt_request *r)
{
    start(r, MESSAGES_BROWSE);
}

static void delete_messages(struct mgmt_request *r)
{
    start(r, MESSAGES_DELETE);
}

static void move_messages(struct mgmt_request *r)
{
    start(r, MESSAGES_MOVE);
}

static const struct mgmt_op ops[] = {
    {.name = "browse",
     .run = browse,
     .usage = "QUEUE " MESSAGE_FILTER_USAGE " [--reason REASON] [--offset OFFSET] [--truncate BYTES]",
     .help = "Lists messages of a queue or a stream, oldest first, without taking them. A page has 100 "
             "unless --limit says otherwise, and --after gives the next. JSON output has the properties too.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST},
    {.name = "delete_messages",
     .run = delete_messages,
     .usage = "QUEUE " MESSAGE_FILTER_USAGE " [--reason REASON] [--all]",
     .help = "Deletes the chosen ready or delayed messages of a queue. They are neither dead-lettered "
             "nor kept. With --state kept it deletes kept messages.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST | MGMT_CHANGES | MGMT_KEEPS_METADATA,
     .timeout_s = 3600},
    {.name = "move_messages",
     .run = move_messages,
     .usage = "QUEUE TARGET " MESSAGE_FILTER_USAGE " [--all]",
     .help = "Moves the chosen ready or delayed messages to another queue. Each is removed only after the "
             "target has confirmed it.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST | MGMT_CHANGES | MGMT_KEEPS_METADATA,
     .timeout_s = 3600},
    {.name = "redrive",
     .run = move_messages,
     .usage = "QUEUE " MESSAGE_FILTER_USAGE " [--trust-headers]",
     .help = "Moves dead letters back to the queues in which they died. With --trust-headers, an x-death "
             "header that came from a client or another broker counts too.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST | MGMT_CHANGES | MGMT_KEEPS_METADATA,
     .timeout_s = 3600},
};
MGMT_SUBJECT(mgmt_browse_ops, "Queues", ops);
