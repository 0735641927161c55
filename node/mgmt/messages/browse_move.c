// SPDX-License-Identifier: Apache-2.0
// browse, delete_messages, move_messages and redrive (docs/reference/browse-and-redrive.md).
//
// The asking node checks the request and then has the queue's leader do one step after another
// (browse_step.c). The first step fixes the highest id, so messages that arrive later are left alone.
#include "node/base/escape.h"
#include "node/base/feature.h"
#include "node/mgmt/definitions/entry_request.h"
#include "node/mgmt/listed_name.h"
#include "node/mgmt/messages/message_filter.h"
#include "node/mgmt/queues/ask_leader.h"
#include <stdio.h>
#include <stdlib.h>

enum {
    PAGE_DEFAULT = 100,
    PAGE_MAX = 10000,
    TRUNCATE_DEFAULT = 4096,
    TRUNCATE_MAX = 16 << 20,
    ROW_PAYLOAD_BYTES = 60,
    RESERVE_MS = 2000,  // No further step starts this close to the deadline.
};

struct task {
    struct mgmt_request *request;
    struct queue_target target;
    const char *action;  // As local_browse_step takes it.
    json_t *messages;    // NULL unless it browses.
    json_t *skip_reason;
    uint64_t after, last, limit, truncate_bytes;
    json_int_t matched, removed, skipped;
    bool is_at_end;
};

static bool is_moving(const struct task *t)
{
    return strcmp(t->action, "move") == 0;
}

static json_int_t number_of(json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

// ---- answers ----

static json_t *row_of(json_t *m)
{
    char payload[ROW_PAYLOAD_BYTES + 1];
    snprintf(payload, sizeof(payload), "%s", json_string_value(json_object_get(m, "payload")));
    return json_pack("[O, O, O, O, O, O, o]", json_object_get(m, "id"), json_object_get(m, "state"),
                     json_object_get(m, "exchange"), json_object_get(m, "routing_key"),
                     json_object_get(m, "delivery_count"), json_object_get(m, "payload_bytes"),
                     json_text(payload));
}

static json_t *page_answer(const struct task *t)
{
    json_t *rows = json_array();
    for (size_t i = 0; i < json_array_size(t->messages); i++) {
        json_array_append_new(rows, row_of(json_array_get(t->messages, i)));
    }
    return json_pack("{s:i, s:[s, s, s, s, s, s, s], s:o, s:{s:O, s:o}, s:o*}", "exit", EXIT_OK, "columns",
                     "id", "state", "exchange", "routing_key", "delivery_count", "payload_bytes", "payload",
                     "rows", rows, "object", "messages", t->messages, "next",
                     t->is_at_end ? json_null() : json_integer((json_int_t)t->after), "warning",
                     t->is_at_end ? NULL
                                  : json_sprintf("more may follow; continue with --after %llu",
                                                 (unsigned long long)t->after));
}

static json_t *removal_answer(const struct task *t)
{
    struct buf warning = {0};
    const json_int_t taken = t->matched - t->skipped - t->removed;
    if (t->skipped > 0) {
        buf_printf(&warning, "%lld messages were left in the queue. The first reason: %s.", t->skipped,
                   json_string_value(t->skip_reason));
    }
    if (taken > 0) {
        buf_printf(&warning, "%s%lld messages were delivered or expired meanwhile%s.",
                   warning.len > 0 ? " " : "", taken,
                   is_moving(t) ? ", and their copies have arrived too" : "");
    }
    json_t *answer =
        json_pack("{s:i, s:o, s:o*, s:{s:I, s:I, s:I}}", "exit", EXIT_OK, "message",
                  json_sprintf("%s %lld messages.", is_moving(t) ? "Moved" : "Deleted", t->removed),
                  "warning", warning.len > 0 ? json_span(buf_span(&warning)) : NULL, "object", "matched",
                  t->matched, "removed", t->removed, "skipped", t->skipped);
    buf_deinit(&warning);
    return answer;
}

static void answer_task(const struct task *t)
{
    json_t *answer = t->messages ? page_answer(t) : removal_answer(t);
    const bool may_be_cut = strlen(request_option(t->request, "group", "")) >= GROUP_KEY_LISTED_MAX - 3;
    if (t->is_at_end && t->matched == 0 && may_be_cut) {
        json_object_set_new(
            answer, "warning",
            json_string("no message matches. A listing cuts long keys off, so give the whole key."));
    }
    mgmt_answer(t->request, answer);
}

static void task_free(struct task *t)
{
    json_decref(t->messages);
    json_decref(t->skip_reason);
    free(t);
}

static void fail(struct task *t, enum rc cause, int exit_code, const char *why)
{
    if (t->messages) {
        mgmt_fail(t->request, cause, exit_code, "%s", why);
    } else {
        mgmt_fail(t->request, cause, exit_code, "stopped after %lld messages, and can be run again: %s",
                  t->removed, why);
    }
    task_free(t);
}

// ---- steps ----

static void step(struct task *t);

static void add_result(struct task *t, json_t *result)
{
    t->matched += number_of(result, "matched");
    t->removed += number_of(result, "removed");
    t->skipped += number_of(result, "skipped");
    t->after = (uint64_t)number_of(result, "position");
    t->last = (uint64_t)number_of(result, "last");
    t->is_at_end = json_is_true(json_object_get(result, "is_at_end"));
    if (t->messages) {
        json_array_extend(t->messages, json_object_get(result, "messages"));
    }
    if (json_string_length(t->skip_reason) == 0) {
        json_decref(t->skip_reason);
        t->skip_reason = json_incref(json_object_get(result, "skip_reason"));
    }
}

static void on_step(void *ctx, json_t *answer)
{
    struct task *t = ctx;
    json_t *result = json_object_get(answer, "object"), *failure = json_object_get(result, "failure");
    const bool has_time = request_left_ms(t->request) > RESERVE_MS;
    if (result) {
        add_result(t, result);
    }
    // A page that has something is given rather than filled, which could take long and much memory.
    const bool is_done = t->is_at_end || (uint64_t)(t->matched - t->skipped) >= t->limit ||
                         (t->messages && (t->matched > 0 || !has_time));
    if (!result) {
        fail(t, RC_NOT_CONNECTED, (int)number_of(answer, "exit"),
             json_string_value(json_object_get(answer, "error")));
    } else if (json_string_length(failure) > 0) {
        fail(t, RC_NOT_CONNECTED, EXIT_TEMPFAIL, json_string_value(failure));
    } else if (is_done) {
        answer_task(t);
        task_free(t);
    } else if (!has_time) {
        fail(t, RC_NOT_CONNECTED, EXIT_TEMPFAIL, "the time is up");
    } else {
        request_progress(t->request, "%lld messages so far", t->matched - t->skipped);
        step(t);
    }
    json_decref(answer);
}

static void set_number(json_t *options, const char *name, uint64_t value)
{
    json_object_set_new(options, name, json_sprintf("%llu", (unsigned long long)value));
}

static void step(struct task *t)
{
    static const char *const passed[] = {"vhost", "header", "routing-key",  "group",
                                         "ids",   "state",  "trust-headers"};
    struct mgmt_request *r = t->request;
    if (is_moving(t) && r->mgmt->config.alarms->all != 0) {
        fail(t, RC_BUSY, EXIT_TEMPFAIL, "publishing is blocked by a memory or disk alarm");
        return;
    }
    json_t *options = json_object();
    for (size_t i = 0; i < sizeof(passed) / sizeof(passed[0]); i++) {
        if (request_option(r, passed[i], NULL)) {
            json_object_set_new(options, passed[i], json_string(request_option(r, passed[i], NULL)));
        }
    }
    set_number(options, "after", t->after);
    set_number(options, "truncate", t->truncate_bytes);
    if (t->last != UINT64_MAX) {
        set_number(options, "last", t->last);
    }
    if (t->limit != INT64_MAX) {
        set_number(options, "limit", t->limit - (uint64_t)(t->matched - t->skipped));
    }
    json_t *request = json_pack("{s:s, s:[s, o, s*], s:o}", "verb", "local_browse_step", "args", t->action,
                                json_sprintf("%llu", (unsigned long long)t->target.group), request_arg(r, 1),
                                "options", options);
    if (request_flag(r, "trust-headers") && !request_has_access(r, MGMT_ADMINISTRATOR)) {
        // The leader knows only the permissions that are stored.
        const struct broker_caller user = request_caller(r);
        json_object_set_new(request, "header_user", json_span(user.grants ? span_str("") : user.name));
    }
    mgmt_ask_leader(r->mgmt, &t->target,
                    &(struct leader_question){.request = request, .done = on_step, .ctx = t});
}

// ---- checks; each returns false or NULL after answering ----

static bool check_removal(struct mgmt_request *r, const struct task *t, bool is_selective)
{
    const char *target = request_arg(r, 1);
    if (is_moving(t) && !request_require(r, ACCESS_WRITE, "exchange", span_str("amq.default"))) {
        return false;
    }
    if (!feature_is_enabled(FEATURE_MESSAGE_REMOVAL, broker_level(r->mgmt->broker))) {
        mgmt_fail(r, RC_UNSUPPORTED, EXIT_UNAVAILABLE, "%s until every node runs this version of Warren",
                  feature_refusal(FEATURE_MESSAGE_REMOVAL));
    } else if (strcmp(r->op->name, "redrive") != 0 && is_selective == request_flag(r, "all")) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE,
                  "Error (argument validation): choose messages by ids, header, routing-key, group or state, "
                  "or else "
                  "say all");
    } else if (target && span_equal(span_str(target), request_name(r, 0))) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the target is the queue that holds the messages");
    } else if (target && !broker_queue_find(request_vhost(r), span_str(target))) {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "the target queue '%s' was not found", target);
    } else {
        return true;
    }
    return false;
}

static void start(struct mgmt_request *r, const char *action)
{
    const bool is_browsing = strcmp(action, "browse") == 0;
    struct task t = {.request = r, .action = action, .last = UINT64_MAX, .truncate_bytes = TRUNCATE_DEFAULT};
    struct message_filter filter;
    const char *unknown = request_option(r, "unknown-parameter", NULL);  // From an HTTP request.
    if (unknown) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE, "'%.200s' is not a parameter of this route", unknown);
        return;
    }
    if (!request_number(r, "truncate", 0, &t.truncate_bytes) ||
        !message_filter_init(&filter, r, is_browsing ? MESSAGE_STATES_ALL : MESSAGE_STATES_REMOVABLE)) {
        return;
    }
    message_filter_deinit(&filter);  // The leader makes its own.
    t.after = filter.after;
    t.limit = is_browsing && filter.limit == INT64_MAX ? PAGE_DEFAULT : filter.limit;
    if (is_browsing && (t.limit > PAGE_MAX || t.truncate_bytes > TRUNCATE_MAX)) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE, "Error (argument validation): %s must be at most %d",
                  t.limit > PAGE_MAX ? "limit" : "truncate", t.limit > PAGE_MAX ? PAGE_MAX : TRUNCATE_MAX);
        return;
    }
    const struct broker_queue *q = request_readable_queue(r);
    if (q && (!filter.group || request_has_groups(r)) &&
        (is_browsing || check_removal(r, &t, filter.is_selective))) {
        queue_target_copy(&t.target, q->target);
        t.messages = is_browsing ? json_array() : NULL;
        step(memcpy(mem_alloc(sizeof(t)), &t, sizeof(t)));
    }
}

static void browse(struct mgmt_request *r)
{
    start(r, "browse");
}

static void delete_messages(struct mgmt_request *r)
{
    start(r, "delete");
}

static void move_messages(struct mgmt_request *r)
{
    start(r, "move");
}

static const struct mgmt_op ops[] = {
    {.name = "browse",
     .run = browse,
     .usage = "QUEUE " MESSAGE_FILTER_USAGE " [--truncate BYTES]",
     .help = "Lists messages of a quorum or classic queue, oldest first, without taking them. A page has 100 "
             "unless --limit says otherwise, and --after gives the next. JSON output has the properties too.",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_WHOLE_NAMES | MGMT_IN_VHOST},
    {.name = "delete_messages",
     .run = delete_messages,
     .usage = "QUEUE " MESSAGE_FILTER_USAGE " [--all]",
     .help = "Deletes the chosen ready or delayed messages of a queue. They are not dead-lettered.",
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
