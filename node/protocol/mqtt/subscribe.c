// SPDX-License-Identifier: Apache-2.0
// SUBSCRIBE and UNSUBSCRIBE. Their filters are checked one after the other, and filter_batch.c and
// shared/joins.c make the changes of several at once. SUBACK is sent once the session is stored and every
// node routes to the new subscriptions.
#include "node/broker/policies/policies.h"
#include "node/protocol/mqtt/outbox/outbox.h"
#include "node/protocol/mqtt/sessions/lifetime.h"

// Of a filter that waits in a batch or a join, with its request to the broker.
enum { FILTER_MEMORY_BYTES = 2048 };
// Of all filters in a session's record. The rest of it is for its will and its packet ids.
enum { STORED_FILTER_BYTES_MAX = META_PAYLOAD_MAX / 2, STORED_FILTERS_MAX = 16384 };

static bool is_stored(const struct mqtt_client *c, struct span filter)
{
    return c->is_lasting || mqtt_filter_is_shared(filter);
}

static bool can_store(const struct mqtt_client *c, struct span filter)
{
    const struct mqtt_filter_batch *batch = &c->request->batch;
    const struct mqtt_joins *joins = &c->request->joins;
    const size_t bytes = mqtt_subscriptions_stored_bytes(c) + filter.len + joins->filter_bytes +
                         (c->is_lasting ? batch->new_bytes : 0);
    const size_t count =
        mqtt_subscriptions_stored_count(c) + 1 + joins->count + (c->is_lasting ? batch->new_count : 0);
    return bytes <= STORED_FILTER_BYTES_MAX && count <= STORED_FILTERS_MAX &&
           !(c->is_lasting && mqtt_sessions_are_full(c->service, c->session.vhost_name));
}

// A client may always have one subscription.
static bool has_room(const struct mqtt_client *c, struct span filter)
{
    const struct mqtt_request *r = c->request;
    const uint32_t count = mqtt_subscriptions_count(&c->subscriptions) + r->batch.new_count + r->joins.count;
    return count < c->service->settings.subscriptions_max &&
           (!is_stored(c, filter) || can_store(c, filter)) &&
           (count == 0 || !budget_is_spent(c->service->shared->budget, BUDGET_MQTT));
}

bool mqtt_subscription_is_allowed(struct mqtt_client *c, const struct mqtt_terms *t, bool is_direct)
{
    struct broker_vhost *v = session_vhost(&c->session);
    return mqtt_may_subscribe(c->service, v, mqtt_caller(c), t) &&
           (is_direct || mqtt_may_bind(c->service, v, mqtt_caller(c), t));
}

// `sub` is only needed if it is shared.
static bool consume(struct mqtt_client *c, struct mqtt_subscription *sub, const struct mqtt_terms *t)
{
    const bool is_shared = mqtt_filter_is_shared(t->filter);
    struct mqtt_source *source = is_shared ? sub->source : mqtt_sources_own(&c->sources, mqtt_queue_qos(t));
    const struct broker_queue *q = source ? NULL : mqtt_queue_of(c, t);
    if (q) {
        source = mqtt_source_start(c, q, is_shared ? sub : NULL, mqtt_queue_qos(t));
    }
    // The acknowledgement of a QoS 2 message must be proven to be stored (flights.c, handover.c).
    if (source && (c->is_lasting || is_shared) && (t->options & MQTT_OPTION_QOS) == 2 &&
        !source->consumer.is_queue_gone) {
        queue_session_set_transactional(source->consumer.queue);
    }
    return source != NULL;
}

bool mqtt_subscription_consume(struct mqtt_subscription *sub)
{
    return consume(sub->client, sub, &sub->terms);
}

bool mqtt_consume_own_queue(struct mqtt_client *c, const struct mqtt_terms *t)
{
    return consume(c, NULL, t);
}

// ---- the answer for one filter ----

static void next_filter(struct mqtt_client *c);
static void subscribe(struct mqtt_client *c);
static void use_queue(struct mqtt_client *c);

static void answer_filter(struct mqtt_client *c, uint8_t reason)
{
    buf_u8(&c->request->reasons, reason);
    c->request->is_unauthorized |= reason == MQTT_NOT_AUTHORIZED;
    mqtt_then(c, next_filter);
}

void mqtt_request_refuse(struct mqtt_client *c, size_t reason_at, uint8_t reason)
{
    c->request->reasons.ptr[reason_at] = reason;
    c->request->is_unauthorized |= reason == MQTT_NOT_AUTHORIZED;
}

void mqtt_request_charge(struct mqtt_client *c)
{
    const struct mqtt_request *r = c->request;
    connection_keep_input(&c->conn,
                          r->bytes.len + (uint64_t)(r->batch.count + r->joins.count) * FILTER_MEMORY_BYTES);
}

static void add_to_batch(struct mqtt_client *c, const struct mqtt_filter_change *change)
{
    mqtt_batch_add(c, change);
    mqtt_then(c, next_filter);
}

// Refuses the filter, or waits for a back end and then runs the step again.
static void refuse_or_wait(struct mqtt_client *c, mqtt_step_fn *step)
{
    if (!mqtt_must_wait(c, step)) {
        answer_filter(c, MQTT_NOT_AUTHORIZED);
    }
}

// For a subscription with a queue. If it returns false, it has called refuse_or_wait.
static bool is_allowed(struct mqtt_client *c, mqtt_step_fn *step)
{
    if (mqtt_subscription_is_allowed(c, &c->request->terms, false)) {
        return true;
    }
    refuse_or_wait(c, step);
    return false;
}

static void answer_failure(struct mqtt_client *c)
{
    answer_filter(c, mqtt_steps_were_denied(&c->steps) ? MQTT_NOT_AUTHORIZED : MQTT_FAILED);
}

// ---- a shared subscription that the client has already ----

static void renew_membership(struct mqtt_client *c)
{
    if (!is_allowed(c, renew_membership)) {
        return;
    }
    const struct mqtt_terms *t = &c->request->terms;
    struct mqtt_subscription *sub = mqtt_subscription_find(c, t->filter);
    if (consume(c, sub, t)) {
        sub->terms = (struct mqtt_terms){sub->terms.filter, t->id, t->options, t->flags};
        answer_filter(c, t->options & MQTT_OPTION_QOS);
    } else {
        answer_filter(c, MQTT_FAILED);
    }
}

static void renew_after_binding(struct mqtt_client *c)
{
    if (mqtt_steps_result(&c->steps) == RC_OK) {
        renew_membership(c);
    } else {
        answer_failure(c);
    }
}

// ---- one filter ----

// For a filter that is not shared.
static struct mqtt_filter_change change_for(const struct mqtt_terms *t, const struct mqtt_subscription *known,
                                            bool is_direct)
{
    struct mqtt_filter_change change = {
        .kind = MQTT_CHANGE_BIND, .way = (enum mqtt_way)mqtt_queue_qos(t), .terms = *t};
    if (is_direct) {
        change.kind = MQTT_CHANGE_DIRECT;
        change.way = MQTT_DIRECTLY;
    } else if (known && known->node) {
        change.kind = MQTT_CHANGE_GET_QUEUE;
    } else if (known && mqtt_queue_qos(&known->terms) != mqtt_queue_qos(t)) {
        change.kind = MQTT_CHANGE_MOVE;
        change.former = known->terms;
    }
    return change;
}

static void begin_change(struct mqtt_client *c, struct mqtt_subscription *known, bool is_direct)
{
    struct mqtt_request *r = c->request;
    const struct mqtt_terms *t = &r->terms;
    struct mqtt_filter_change change = change_for(t, known, is_direct);
    change.waiting_ways = mqtt_ways_subscribe(c, t->filter, change.way);
    r->has_direct |= is_direct;
    r->is_getting_queue |= change.kind == MQTT_CHANGE_GET_QUEUE;
    if (change.kind == MQTT_CHANGE_MOVE) {
        known->terms = (struct mqtt_terms){known->terms.filter, t->id, t->options, t->flags};
    }
    add_to_batch(c, &change);
}

// The session consumes from its queue before anything is routed to that.
static void use_own_queue(struct mqtt_client *c, struct mqtt_subscription *known)
{
    if (!is_allowed(c, use_queue)) {
        return;
    }
    if (mqtt_consume_own_queue(c, &c->request->terms)) {
        begin_change(c, known, false);
    } else {
        answer_filter(c, MQTT_FAILED);
    }
}

static void use_queue(struct mqtt_client *c)
{
    const struct span filter = c->request->terms.filter;
    struct mqtt_subscription *known = mqtt_subscription_find(c, filter);
    if (!mqtt_filter_is_shared(filter)) {
        use_own_queue(c, known);
    } else {
        mqtt_bind(c, renew_after_binding);
    }
}

static void after_extending(struct mqtt_client *c)
{
    const enum rc rc = mqtt_steps_result(&c->steps);
    if (rc == RC_OK && session_vhost(&c->session)) {
        use_queue(c);
    } else if (rc == RC_NOT_FOUND && ++c->request->attempts < MQTT_JOIN_ATTEMPTS_MAX) {
        mqtt_barrier_then(c, subscribe);  // The last member of a shared subscription has just left.
    } else {
        answer_failure(c);
    }
}

static void use_existing_queue(struct mqtt_client *c, const struct broker_queue *q)
{
    if (!mqtt_extend_queue(c, q, after_extending)) {
        use_queue(c);
    }
}

static void after_declaring(struct mqtt_client *c)
{
    const struct broker_queue *q = mqtt_queue_of(c, &c->request->terms);
    if (q) {
        use_existing_queue(c, q);
    } else if (mqtt_steps_result(&c->steps) == RC_OK && session_vhost(&c->session)) {
        use_queue(c);
    } else {
        answer_failure(c);
    }
}

static uint8_t flags_for(const struct mqtt_terms *t, const struct mqtt_subscription *known)
{
    const bool had_queue = known && !known->node;
    const bool is_qos0 = (t->options & MQTT_OPTION_QOS) == 0 && !mqtt_filter_is_shared(t->filter);
    const bool has_moved = had_queue && ((known->terms.flags & MQTT_HAS_MOVED) ||
                                         is_qos0 != (mqtt_queue_qos(&known->terms) == 0));
    return (is_qos0 ? MQTT_IN_QOS0_QUEUE : 0) | (has_moved ? MQTT_HAS_MOVED : 0);
}

static void subscribe(struct mqtt_client *c)
{
    struct mqtt_terms *t = &c->request->terms;
    struct mqtt_subscription *sub = mqtt_subscription_find(c, t->filter);
    t->flags = flags_for(t, sub);
    struct broker_vhost *v = session_vhost(&c->session);
    const struct broker_exchange *x =
        v ? broker_exchange_find(v, span_str(c->service->settings.exchange)) : NULL;
    // A subscription that has had a queue keeps one. A federation link can only pass on one that has a
    // binding.
    const bool may_be_direct =
        sub ? sub->node != NULL : !x || !broker_policy_federates(broker_exchange_policy(x));
    const bool is_direct = may_be_direct && !c->is_lasting && mqtt_queue_qos(t) == 0;
    const struct mqtt_filter_change change = change_for(t, sub, is_direct);
    const bool is_shared = mqtt_filter_is_shared(t->filter);
    if (!is_shared && !mqtt_batch_takes(c, &change)) {
        mqtt_batch_apply(c, subscribe);
    } else if (is_shared && !mqtt_joins_take(c, t->filter)) {
        mqtt_joins_make(c, subscribe);
    } else if (!mqtt_may_subscribe(c->service, v, mqtt_caller(c), t) ||
               (!is_direct && !mqtt_choose_key(c->service, v, mqtt_caller(c), t))) {
        refuse_or_wait(c, subscribe);
    } else if (!sub && !has_room(c, t->filter)) {
        answer_filter(c, MQTT_QUOTA_EXCEEDED);
    } else if (!x || x->type != EXCHANGE_TOPIC) {
        answer_filter(c, MQTT_NOT_ACCEPTED);
    } else if (is_direct) {
        begin_change(c, sub, true);
    } else if (is_shared && !sub) {
        mqtt_joins_add(c, t);
        mqtt_then(c, next_filter);
    } else if (mqtt_queue_of(c, t)) {
        use_existing_queue(c, mqtt_queue_of(c, t));
    } else {
        mqtt_declare(c, after_declaring);
    }
}

// A request that a takeover or a crash has cut short can leave a binding without its subscription. The client
// has had no answer, and its next UNSUBSCRIBE removes the binding. Each search for one gets its own turn.
static void unsubscribe_unknown(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    const struct mqtt_terms *t = &r->terms;
    if (mqtt_filter_is_shared(t->filter) || !mqtt_has_stale_binding(c, t)) {
        buf_u8(&r->reasons, MQTT_NO_SUBSCRIPTION);
        mqtt_yield(c, next_filter);
        return;
    }
    const struct mqtt_filter_change change = {
        .kind = MQTT_CHANGE_UNSUBSCRIBE, .way = mqtt_stale_way(c, t), .terms = *t};
    if (!mqtt_batch_takes(c, &change)) {
        mqtt_batch_apply(c, unsubscribe_unknown);
        return;
    }
    mqtt_ways_unsubscribe(c, t->filter, change.way);
    mqtt_batch_add(c, &change);
    mqtt_request_refuse(c, r->reasons.len - 1, MQTT_NO_SUBSCRIPTION);
    mqtt_yield(c, next_filter);
}

static void unsubscribe(struct mqtt_client *c)
{
    struct mqtt_subscription *sub = mqtt_subscription_find(c, c->request->terms.filter);
    if (!sub) {
        unsubscribe_unknown(c);
        return;
    }
    const bool is_shared = mqtt_filter_is_shared(sub->terms.filter);
    const struct mqtt_filter_change change = {.kind = MQTT_CHANGE_UNSUBSCRIBE,
                                              .way = is_shared ? MQTT_BY_SHARED_QUEUE : mqtt_way_of(sub),
                                              .terms = c->request->terms,
                                              .left = sub->source};
    if (!mqtt_batch_takes(c, &change)) {
        mqtt_batch_apply(c, unsubscribe);
        return;
    }
    c->request->has_direct |= sub->node != NULL;
    if (!is_shared) {
        mqtt_ways_unsubscribe(c, change.terms.filter, change.way);
    }
    mqtt_subscription_free(sub);
    if (change.left) {
        change.left->shared = NULL;
        mqtt_session_needs_record(c);
    }
    add_to_batch(c, &change);
}

// ---- the packet ----

static void answer(struct mqtt_client *c)
{
    const struct mqtt_request *r = c->request;
    mqtt_put_reasons(&c->conn.out, c->version, r->packet.type == MQTT_SUBSCRIBE ? MQTT_SUBACK : MQTT_UNSUBACK,
                     r->packet.id, buf_span(&r->reasons));
    mqtt_replied(c);
    if (r->is_unauthorized && c->service->settings.disconnects_unauthorized) {
        mqtt_close(c, MQTT_NOT_AUTHORIZED, "the user lacks a permission for a subscription");
    }
    mqtt_request_free(c);
    mqtt_outbox_turn(c);
}

static void save_and_answer(struct mqtt_client *c)
{
    mqtt_session_save_then(c, answer);
}

static void after_gate(struct mqtt_client *c)
{
    const bool must_be_stored =
        mqtt_retained_begin(c, mqtt_steps_result(&c->steps) == RC_OK && !c->request->round.is_incomplete);
    mqtt_backlogs_close_then(c, must_be_stored ? save_and_answer : answer);
}

// The gate brings the retained messages up to date.
static void after_announcing(struct mqtt_client *c)
{
    if (c->request->packet.type == MQTT_SUBSCRIBE) {
        mqtt_gate_then(c, after_gate);
    } else {
        answer(c);
    }
}

// Only direct subscriptions are announced. Every node routes by a binding as soon as that is answered.
static void announce(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    if (r->has_direct) {
        mqtt_wait(c, after_announcing);
        mqtt_peers_announce(c->service, &r->round, mqtt_round_done);
    } else {
        after_announcing(c);
    }
}

static void after_saving(struct mqtt_client *c)
{
    mqtt_session_show_then(c, announce);
}

static void after_last_batch(struct mqtt_client *c)
{
    if (c->request->is_saved && c->request->joins.count == 0) {
        after_saving(c);
    } else {
        next_filter(c);
    }
}

static void next_filter(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    const bool is_subscribe = r->packet.type == MQTT_SUBSCRIBE;
    r->attempts = 0;
    if (reader_left(&r->filters) == 0 && r->batch.count > 0) {
        mqtt_batch_apply(c, after_last_batch);
    } else if (reader_left(&r->filters) == 0 && r->joins.count > 0) {
        mqtt_joins_make(c, next_filter);
    } else if (!mqtt_filter_next(&r->filters, &r->terms.filter, is_subscribe ? &r->terms.options : NULL)) {
        mqtt_session_save_then(c, after_saving);
    } else if (!session_vhost(&c->session)) {
        mqtt_close(c, MQTT_ADMINISTRATIVE, "the vhost is deleted");
    } else if (!mqtt_topic_fits(r->terms.filter) || !mqtt_filter_is_valid(r->terms.filter)) {
        answer_filter(c, MQTT_BAD_FILTER);
    } else if (is_subscribe) {
        subscribe(c);
    } else {
        unsubscribe(c);
    }
}

void mqtt_handle_filters(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    r->filters = reader_of(r->packet.filters);
    r->terms.id = mqtt_properties_number(r->packet.properties, MQTT_SUBSCRIPTION_ID, 0);
    mqtt_old_copies_end(c);
    if (c->outbox) {
        mqtt_late_note_request(c->outbox);
        mqtt_backlogs_close_then(c, next_filter);  // They must have an end before the routing changes again.
    } else {
        next_filter(c);
    }
}
