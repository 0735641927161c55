// SPDX-License-Identifier: Apache-2.0
// Links on which the client receives: starting, delivering and stopping.
//
// A link holds at most one message that it could not send wholly, and pauses its queue session meanwhile.
#include "node/message/message_amqp10.h"
#include "node/protocol/amqp10/client.h"
#include "node/queue/queue_credit.h"

enum {
    TRANSFER_HEAD_BYTES = 64,  // More than a transfer frame needs before its payload.
    LOG_UNSETTLED_MAX = 65535,
    FINISH_WAIT_MS = 3000,
};

static struct amqp10_link *link_of(struct subscription *s)
{
    return container_of(s, struct amqp10_link, subscription);
}

// ---- sending ----

static bool has_room(const struct amqp10_link *l)
{
    const struct amqp10_client *c = l->session->client;
    return l->session->remote_window > 0 &&
           amqp10_output_waiting(c) <
               budget_window(c->service->shared->budget, BUDGET_OUTPUT, AMQP10_OUTPUT_MAX);
}

static void update_pause(struct amqp10_link *l)
{
    struct amqp10_client *c = l->session->client;
    const bool is_starved = amqp10_is_short_of_output(c, l->offered_bytes);
    const bool is_stalled = is_starved || !has_room(l);
    if (is_starved && !c->is_starved) {
        c->is_starved = true;
        client_socket_want_flush(c->socket);
    }
    const bool is_paused =
        is_stalled || l->message.len > 0 || (l->is_log && l->credit == 0) || amqp10_filtering_must_yield(l);
    if (is_stalled && list_is_empty(&l->stalled_link)) {
        list_add_tail(&c->stalled, &l->stalled_link);
    }
    if (is_paused != l->is_paused) {
        l->is_paused = is_paused;
        subscription_pause(&l->subscription, is_paused);
    }
}

// A link that is not paused would be handed one more message to hold.
static void update_all_pauses(struct amqp10_client *c)
{
    struct amqp10_link *l;
    for (uint32_t pos = 0; (l = map_next(&c->consumers, &pos, NULL, NULL));) {
        update_pause(l);
    }
}

void amqp10_wake_stalled(struct amqp10_client *c)
{
    for (struct list *item; (item = list_pop(&c->stalled));) {
        amqp10_link_due(list_entry(item, struct amqp10_link, stalled_link));
    }
}

static void add_delivery(struct amqp10_link *l, struct amqp10_writer *w)
{
    struct amqp10_session *s = l->session;
    const uint32_t id = s->next_delivery++;
    l->credit--;
    l->delivery_count++;
    amqp10_add_number(w, AMQP10_UINT, id);
    amqp10_put(amqp10_field(w),
               amqp10_bytes(AMQP10_BINARY, span_of(&l->held_number, sizeof(l->held_number))));
    amqp10_add_number(w, AMQP10_UINT, 0);
    if (l->mode != AMQP10_SETTLED) {
        amqp10_unsettled_add(l, id);
    }
}

bool amqp10_send_frames(struct amqp10_link *l, struct span message)
{
    struct amqp10_session *s = l->session;
    const size_t most = s->client->frame_max - TRANSFER_HEAD_BYTES;
    while (l->held_pos < message.len && (l->held_pos > 0 || l->credit > 0) && has_room(l)) {
        const size_t left = message.len - l->held_pos, len = left < most ? left : most;
        struct amqp10_writer w = amqp10_session_frame(s, AMQP10_TRANSFER);
        amqp10_add_number(&w, AMQP10_UINT, l->handle);
        if (l->held_pos == 0) {
            add_delivery(l, &w);
        } else {
            amqp10_add_nulls(&w, 3);
        }
        amqp10_add_flag(&w, l->mode == AMQP10_SETTLED);
        amqp10_add_flag(&w, len < left);
        amqp10_frame_end(&w, span_of(message.ptr + l->held_pos, len));
        l->held_pos += len;
        s->client->transfer_count++;
        s->next_outgoing++;
        s->remote_window--;
        amqp10_output_added(s->client);
    }
    if (l->held_pos < message.len) {
        return false;
    }
    l->held_pos = 0;
    subscription_taken(&l->subscription, l->held_body_bytes);
    if (l->mode == AMQP10_SETTLED) {
        subscription_settle(&l->subscription, l->held_number, l->held_number, QUEUE_ACK);
    }
    return true;
}

// After a timeout the link delivers again once the client has settled all that it held.
static void resume(struct amqp10_link *l)
{
    if (!list_is_empty(&l->unsettled)) {
        amqp10_credit_answer(l);
        return;
    }
    struct session_error error;
    const struct broker_queue *q =
        topology_queue_find(&l->session->client->session, amqp10_key_of(&l->address), &error);
    if (q && amqp10_consume_start(l, q, buf_span(&l->name), buf_span(&l->arguments), &error)) {
        l->is_timed_out = false;
        buf_deinit(&l->arguments);
    } else if (error.code == 403 && amqp10_awaits_access(l->session->client)) {
        list_remove(&l->stalled_link);
        list_add_tail(&l->session->client->stalled, &l->stalled_link);
    } else {
        amqp10_link_refuse(l, &error);
    }
}

void amqp10_consume_run(struct amqp10_link *l)
{
    if (l->is_timed_out) {
        resume(l);
    }
    if (!l->subscription.is_started) {
        return;
    }
    l->filter_steps = 0;
    if (l->message.len > 0 && amqp10_send_frames(l, buf_span(&l->message))) {
        l->message.len = 0;
        buf_shrink(&l->message, 0);
        amqp10_link_charge(l);
    }
    amqp10_credit_run(l);
    update_pause(l);
}

static void encode(struct amqp10_link *l, const struct queue_message *m, struct buf *to)
{
    struct amqp10_service *service = l->session->client->service;
    struct convert_message parts = {m->exchange, m->routing_key, m->header, .body = m->body};
    if (queue_type_traits(l->subscription.type)->has_delivery_counts) {
        parts.header = message_with_counts(m->header, m->acquired_count, m->delivery_count,
                                           &service->counted_header, &service->scratch);
    }
    const struct message_attempt attempt = {.is_first = m->acquired_count == 0 && !m->was_delivered,
                                            .failures = m->delivery_count};
    to->len = 0;
    message_put_amqp10(&parts, &attempt, &service->converted, &service->scratch, to);
}

static void on_deliver(struct subscription *s, const struct queue_message *m)
{
    struct amqp10_link *l = link_of(s);
    struct buf *message = &l->session->client->service->message;
    l->offered_bytes = 0;
    amqp10_credit_on_delivery(l);
    if (l->message.len > 0) {
        subscription_taken(s, m->body.len);
        subscription_settle(s, m->number, m->number, QUEUE_UNSEEN);
        return;
    }
    encode(l, m, message);
    if (l->message_max > 0 && message->len > l->message_max) {
        subscription_settle(s, m->number, m->number, QUEUE_UNSEEN);
        amqp10_session_fail(l->session, AMQP10_TOO_LARGE,
                            "a message exceeds the receiver's max-message-size");
        return;
    }
    l->held_number = m->number;
    l->held_body_bytes = m->body.len;
    if (!amqp10_send_frames(l, buf_span(message))) {
        l->message = *message;
        *message = (struct buf){0};
        amqp10_link_charge(l);
        client_socket_want_flush(l->session->client->socket);  // For amqp10_check_at.
        if (budget_is_spent(l->session->client->service->shared->budget, BUDGET_OUTPUT)) {
            update_all_pauses(l->session->client);
        }
    }
    update_pause(l);
}

static bool on_takes(struct subscription *s, uint64_t bytes)
{
    link_of(s)->offered_bytes = bytes;
    update_pause(link_of(s));
    return !link_of(s)->is_paused;
}

// ---- starting and stopping ----

static void on_started(struct subscription *s)
{
    amqp10_link_answer(link_of(s));
    amqp10_link_due(link_of(s));
}

// `w` may be NULL.
static void end_subscription(struct amqp10_link *l, enum queue_end cause, struct queue_wait *w)
{
    if (l->message.len > 0) {
        subscription_settle(&l->subscription, l->held_number, l->held_number, QUEUE_UNSEEN);
    }
    l->session->client->abandoned_count += !l->subscription.is_started && !l->subscription.is_lost;
    amqp10_credit_stop(l);
    list_remove(&l->stalled_link);
    map_remove(&l->session->client->consumers, (uintptr_t)l);
    if (!subscription_end(&l->subscription, cause, w) && w) {
        list_init(&w->link);
    }
}

// The queue has cancelled the consumer. All its deliveries go back, and the client is told so.
static void time_out(struct amqp10_link *l)
{
    amqp10_unsettled_release(l);
    buf_span_bytes(&l->arguments, l->subscription.arguments);
    end_subscription(l, QUEUE_END_REVOKED, NULL);
    l->subscription = (struct subscription){0};
    l->is_timed_out = true;
    l->is_paused = false;
    l->granted = 0;
    buf_deinit(&l->message);
    amqp10_link_charge(l);
    amqp10_link_due(l);
}

static void on_lost(struct subscription *s, const struct session_error *why)
{
    struct amqp10_link *l = link_of(s);
    if (why->code == 406 && s->is_started && !l->is_log && l->held_pos == 0) {
        time_out(l);
        return;
    }
    if (why->code == 541 && l->is_log && !s->is_started) {  // RabbitMQ's clients try again after this one.
        amqp10_link_fail(l, AMQP10_PRECONDITION_FAILED, why->text);
        return;
    }
    if (why->code != 404 || !s->is_started) {
        amqp10_link_fail(l, amqp10_condition_of(why), why->text);
        return;
    }
    amqp10_link_fail(l, s->is_queue_deleted ? AMQP10_RESOURCE_DELETED : AMQP10_ILLEGAL_STATE, why->text);
}

static void on_activity(struct subscription *s, bool is_active)
{
    struct amqp10_link *l = link_of(s);
    if (!l->has_activity || l->is_active != is_active) {
        l->has_activity = true;
        l->is_active = is_active;
        amqp10_send_flow(l->session, l, false);
        amqp10_link_due(l);
    }
}

// A queue's consumer starts with a prefetch count of 1, which the next command in its log takes away again.
bool amqp10_consume_start(struct amqp10_link *l, const struct broker_queue *q, struct span name,
                          struct span arguments, struct session_error *error)
{
    static const struct subscription_callbacks callbacks = {.started = on_started,
                                                            .deliver = on_deliver,
                                                            .lost = on_lost,
                                                            .takes = on_takes,
                                                            .activity = on_activity,
                                                            .passes_over = amqp10_filtering_passes_over};
    struct amqp10_client *c = l->session->client;
    name.len = name.len < UINT8_MAX ? name.len : UINT8_MAX;
    const struct subscription_config config = {
        .callbacks = &callbacks,
        .protocol = c->service->metrics,
        .consume = {.prefetch = l->is_log ? LOG_UNSETTLED_MAX : 1, .tag = name, .arguments = arguments}};
    if (!subscription_start(&l->subscription, &c->session, q, &config, error)) {
        return false;
    }
    if (l->mode == AMQP10_SETTLED) {
        queue_session_set_transactional(l->subscription.queue);  // An early delivery may come twice.
    }
    if (!l->is_log) {
        queue_session_revoke(l->subscription.queue, SUBSCRIPTION_CONSUMER);
    }
    l->subscription.prefetch = 0;
    map_put(&c->consumers, (uintptr_t)l, l);
    update_pause(l);
    return true;
}

static void on_finished(struct queue_wait *w)
{
    amqp10_go_on(container_of(w, struct amqp10_link, sync)->session->client);
}

bool amqp10_consume_finish(struct amqp10_link *l, enum queue_end cause)
{
    const uint64_t now = amqp10_now(l->session->client);
    if (l->subscription.queue && l->subscription.is_started && !l->is_log) {
        l->sync.done = on_finished;
        l->finish_at = now + FINISH_WAIT_MS * AMQP10_NS_PER_MS;
        end_subscription(l, cause, &l->sync);
        l->subscription = (struct subscription){0};
    }
    return list_is_empty(&l->sync.link) || now >= l->finish_at;
}

void amqp10_consume_stop(struct amqp10_link *l)
{
    amqp10_filtering_stop(l);
    amqp10_unsettled_clear(l);
    list_remove(&l->sync.link);
    if (l->subscription.queue) {
        end_subscription(l, l->session->is_ended ? QUEUE_END_DISCONNECTED : QUEUE_END_REVOKED, NULL);
    }
    if (l->is_consumer) {
        amqp10_wake_stalled(l->session->client);
    }
}
