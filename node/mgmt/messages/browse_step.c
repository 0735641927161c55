// SPDX-License-Identifier: Apache-2.0
// local_browse_step: the leader's share of browse, delete_messages, move_messages, redrive and
// unload_messages.
//
// A step works for about a second and answers with the id after which the next one continues, so the leader
// keeps nothing between steps. It runs on the worker that owns the queue. A batch is read, copied to its
// targets, and removed as far as the copies were confirmed.
#include "node/base/units.h"
#include "node/mgmt/messages/load_record.h"
#include "node/mgmt/messages/message_filter.h"
#include "node/mgmt/messages/mover.h"
#include "node/mgmt/messages/properties.h"
#include "node/mgmt/queues/ask_leader.h"
#include <stdlib.h>

enum { WATCHDOG_MS = 6000, SHOWN_BYTES_MAX = 8 << 20, UNLOADED_BYTES_MAX = 1 << 20 };
enum { ORDERED_MAX = 16384 };  // Putting this many messages in the order of their groups takes about 3 ms.
#define STEP_NS NS_PER_S

enum phase { OPENING, READING, CONFIRMING, REMOVING, FINISHED };

struct step {
    struct mgmt_request *request;
    const struct mgmt_config *config;
    struct mgmt_timer watchdog;  // Worker 0's. All that follows is the queue's worker's until it finishes.
    uint32_t worker;
    uint64_t group, last, truncate_bytes, ends_at_ns;
    struct message_filter filter;
    enum phase phase;
    enum rc rc;  // Of the scan's last operation.
    bool is_at_end, is_moving, is_unloading;
    struct queue_scan *scan;
    struct mover *mover;
    json_t *messages;    // NULL unless it browses.
    struct buf ids;      // To be removed.
    struct buf records;  // What it has read for unload_messages.
    uint64_t matched, skipped, shown_bytes;
    json_t *answer;
};

static void post(struct step *s, uint32_t worker, void (*fn)(void *arg))
{
    s->config->post(s->config->ctx, worker, fn, s);
}

static uint64_t now_ns(const struct step *s)
{
    return host_now(s->config->host_of(s->config->ctx, s->worker));
}

// Worker 0. The other worker may still have a post of the watchdog before it, so that one frees the step.
static void send_answer(void *arg)
{
    struct step *s = arg;
    mgmt_timer_cancel(&s->watchdog);
    mgmt_answer(s->request, s->answer);
    post(s, s->worker, free);
}

static json_t *result_of(struct step *s)
{
    const uint64_t position = queue_scan_position(s->scan), last = queue_scan_last(s->scan);
    return json_pack("{s:i, s:{s:I, s:I, s:I, s:I, s:I, s:b, s:O*, s:o, s:o}}", "exit", EXIT_OK, "object",
                     "matched", (json_int_t)s->matched, "removed", (json_int_t)queue_scan_removed(s->scan),
                     "skipped", (json_int_t)s->skipped, "position", (json_int_t)position, "last",
                     (json_int_t)last, "is_at_end", position >= last, "messages", s->messages, "skip_reason",
                     json_text(s->mover ? mover_skip_reason(s->mover) : ""), "failure",
                     json_text(s->mover ? mover_failure(s->mover) : ""));
}

static void finish(struct step *s, enum rc rc)
{
    s->phase = FINISHED;
    s->answer = rc == RC_OK ? result_of(s) : scan_error_answer(rc);
    if (rc == RC_OK && s->records.len > 0) {
        json_attach(s->answer, buf_span(&s->records));
    }
    buf_deinit(&s->records);
    queue_scan_close(s->scan);
    if (s->mover) {
        mover_destroy(s->mover);
    }
    json_decref(s->messages);
    buf_deinit(&s->ids);
    message_filter_deinit(&s->filter);
    post(s, 0, send_answer);
}

// ---- messages ----

static void show(struct step *s, const struct queue_scanned *m)
{
    struct convert_buffers buffers = {0};
    const struct stored_message converted = message_converted(&m->message, &buffers), *stored = &converted;
    json_t *object =
        json_pack("{s:I, s:s, s:o, s:o, s:b, s:I, s:o, s:I}", "id", (json_int_t)m->id, "state",
                  message_state_name(m->state), "exchange", json_span(stored->exchange), "routing_key",
                  json_span(stored->routing_keys[0]), "redelivered",
                  m->acquired_count > 0 || message_is_redelivered(stored->annotations), "delivery_count",
                  (json_int_t)m->delivery_count, "properties", properties_to_json(stored->header),
                  "payload_bytes", (json_int_t)stored->body.len);
    if (m->due_ms != 0) {
        json_object_set_new(object, "due", json_integer(m->due_ms));
    }
    payload_to_json(object, stored->body, s->truncate_bytes, false);
    s->shown_bytes += shown_message_memory(stored->header, object);
    json_array_append_new(s->messages, object);
    convert_buffers_deinit(&buffers);
}

static void add_record(struct step *s, const struct queue_scanned *m)
{
    struct convert_buffers buffers = {0};
    const struct stored_message converted = message_converted(&m->message, &buffers);
    load_record_put(&s->records, &(struct load_record){.sequence = m->id,
                                                       .exchange = converted.exchange,
                                                       .routing_key = converted.routing_keys[0],
                                                       .properties = converted.header,
                                                       .body = converted.body});
    convert_buffers_deinit(&buffers);
}

static bool has_enough(const struct step *s)
{
    return s->matched - s->skipped >= s->filter.limit || s->shown_bytes >= SHOWN_BYTES_MAX ||
           s->records.len >= UNLOADED_BYTES_MAX;
}

static bool wants(void *ctx, uint64_t id)
{
    const struct step *s = ctx;
    return message_filter_has_id(&s->filter, id);
}

static bool on_message(void *ctx, const struct queue_scanned *m)
{
    struct step *s = ctx;
    if (!message_filter_matches(&s->filter, &m->message)) {
        return true;
    }
    s->matched++;
    if (s->messages) {
        show(s, m);
    } else if (s->is_unloading) {
        add_record(s, m);
    } else if (s->mover) {
        s->skipped += !mover_send(s->mover, m);
    } else {
        buf_u64(&s->ids, m->id);
    }
    return !has_enough(s);
}

// ---- phases ----

static void on_scan_done(void *ctx, enum rc rc);

static void open_scan(struct step *s, uint32_t ordered_max)
{
    struct queue_service *queues = s->config->queues(s->config->ctx, s->worker);
    s->phase = OPENING;
    s->scan =
        queue_scan_open(queues, s->group,
                        &(struct queue_scan_options){.after = s->filter.after,
                                                     .last = s->last,
                                                     .states = s->filter.states,
                                                     .has_group = s->filter.group != NULL,
                                                     .group = s->filter.fingerprint,
                                                     .second_group = s->filter.decoded_fingerprint,
                                                     .keeps_group_order = s->is_moving || s->is_unloading,
                                                     .ordered_max = ordered_max,
                                                     .will_remove = !s->messages && !s->is_unloading,
                                                     .wants = wants,
                                                     .each = on_message,
                                                     .done = on_scan_done,
                                                     .ctx = s});
}

static void read_on(struct step *s)
{
    // Otherwise the next step would read the same messages again.
    const bool has_advanced =
        queue_scan_position(s->scan) > s->filter.after || queue_scan_removed(s->scan) > 0;
    if (s->is_at_end && !has_advanced && s->matched == s->skipped &&
        s->filter.after < queue_scan_last(s->scan)) {
        // The scan was cut short, and all that it gave stays in the queue. It must look further.
        queue_scan_close(s->scan);
        s->is_at_end = false;
        s->matched = s->skipped = 0;
        open_scan(s, 0);
    } else if (s->is_at_end || has_enough(s) || (has_advanced && now_ns(s) >= s->ends_at_ns) ||
               (s->mover && *mover_failure(s->mover) != '\0')) {
        finish(s, RC_OK);
    } else {
        s->phase = READING;
        queue_scan_read(s->scan);
    }
}

static void remove_batch(struct step *s)
{
    if (s->mover) {
        mover_take_confirmed(s->mover, &s->ids);
    }
    const size_t count = s->ids.len / sizeof(uint64_t);
    if (count == 0) {
        read_on(s);
        return;
    }
    s->phase = REMOVING;
    qsort(s->ids.ptr, count, sizeof(uint64_t), message_id_compare);
    queue_scan_remove(s->scan, (const uint64_t *)(const void *)s->ids.ptr, (uint32_t)count, s->is_moving);
}

static void advance(void *arg)
{
    struct step *s = arg;
    if (s->phase == FINISHED) {
        return;
    }
    if (s->phase == REMOVING && s->rc == RC_FULL) {
        remove_batch(s);
    } else if (s->rc != RC_OK && s->rc != RC_MORE) {
        finish(s, s->rc);
    } else if (s->phase == READING) {
        s->is_at_end = s->rc == RC_OK;
        s->phase = CONFIRMING;
        if (!s->mover || mover_is_idle(s->mover)) {
            remove_batch(s);
        }
    } else {
        s->ends_at_ns = s->phase == OPENING ? now_ns(s) + STEP_NS : s->ends_at_ns;
        s->ids.len = 0;
        read_on(s);
    }
}

static void on_scan_done(void *ctx, enum rc rc)
{
    struct step *s = ctx;
    s->rc = rc;
    post(s, s->worker, advance);
}

static void after_confirms(void *arg)
{
    struct step *s = arg;
    if (s->phase == CONFIRMING && mover_is_idle(s->mover)) {
        remove_batch(s);
    }
}

static void on_mover_idle(void *ctx)
{
    struct step *s = ctx;
    post(s, s->worker, after_confirms);
}

static void give_up(void *arg)
{
    struct step *s = arg;
    if (s->phase == CONFIRMING) {
        (void)mover_failure(s->mover);  // Notes the target that is late, which ends the step.
        remove_batch(s);
    } else if (s->phase != FINISHED) {
        finish(s, RC_TIMEOUT);
    }
}

static void on_watchdog(void *arg)
{
    struct step *s = arg;
    post(s, s->worker, give_up);
    mgmt_after(s->request->mgmt, WATCHDOG_MS, on_watchdog, s, &s->watchdog);
}

static void start(void *arg)
{
    struct step *s = arg;
    struct queue_service *queues = s->config->queues(s->config->ctx, s->worker);
    if (s->is_moving) {
        const json_t *header_user = json_object_get(s->request->request, "header_user");
        s->mover =
            mover_create(&(struct mover_config){.queues = queues,
                                                .broker = s->config->broker_of(s->config->ctx, s->worker),
                                                .vhost = request_option(s->request, "vhost", "/"),
                                                .source_group = s->group,
                                                .target = request_arg(s->request, 2),
                                                .trusts_headers = request_flag(s->request, "trust-headers"),
                                                .header_user = json_string_value(header_user),
                                                .idle = on_mover_idle,
                                                .ctx = s});
    }
    open_scan(s, ORDERED_MAX);
}

static void local_browse_step(struct mgmt_request *r)
{
    const bool is_browsing = strcmp(request_arg(r, 0), "browse") == 0;
    struct step s = {.request = r,
                     .config = &r->mgmt->config,
                     .group = strtoull(request_arg(r, 1), NULL, 10),
                     .last = UINT64_MAX,
                     .is_unloading = strcmp(request_arg(r, 0), "unload") == 0,
                     .is_moving = strcmp(request_arg(r, 0), "move") == 0};
    if (!request_number(r, "last", 0, &s.last) || !request_number(r, "truncate", 0, &s.truncate_bytes) ||
        !message_filter_init(&s.filter, r, is_browsing ? MESSAGE_STATES_ALL : MESSAGE_STATES_REMOVABLE)) {
        return;
    }
    s.messages = is_browsing ? json_array() : NULL;
    s.worker = s.config->worker_of(s.config->ctx, s.group);
    struct step *running = memcpy(mem_alloc(sizeof(s)), &s, sizeof(s));
    mgmt_after(r->mgmt, WATCHDOG_MS, on_watchdog, running, &running->watchdog);
    post(running, s.worker, start);
}

static const struct mgmt_op ops[] = {
    {.name = "local_browse_step",
     .run = local_browse_step,
     .usage =
         "ACTION GROUP [TARGET] " MESSAGE_FILTER_USAGE " [--last ID] [--truncate BYTES] [--trust-headers]",
     .flags = MGMT_INTERNAL},
};
MGMT_SUBJECT(mgmt_browse_step_ops, NULL, ops);
