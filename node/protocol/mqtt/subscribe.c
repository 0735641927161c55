// SPDX-License-Identifier: Apache-2.0
// SUBSCRIBE and UNSUBSCRIBE. Their filters are handled one after the other, because each may need a queue and
// a binding. SUBACK is sent once the session is stored and every node routes to the new subscriptions.
#include "node/broker/policies.h"
#include "node/protocol/mqtt/client.h"

enum { DEDUPLICATION_WINDOW_MS = 600000, EXPIRES_MAX_S = 315360000, ACCESS_REFUSED = 403, LEVEL_BYTES = 96 };

// Each level may need a node in the tree of direct subscriptions.
static uint64_t memory_of(struct span filter)
{
    uint64_t bytes = sizeof(struct mqtt_subscription) + filter.len;
    struct mqtt_levels levels = {.rest = filter};
    for (struct span level; mqtt_levels_next(&levels, &level);) {
        bytes += LEVEL_BYTES + level.len;
    }
    return bytes;
}

// A client may always have one subscription.
static bool has_room(const struct mqtt_client *c)
{
    return c->subscriptions_count < MQTT_SUBSCRIPTIONS_MAX &&
           !(c->is_stored && mqtt_sessions_are_full(c->service)) &&
           (c->subscriptions_count == 0 || !budget_is_spent(c->service->shared->budget, BUDGET_ROUTES));
}

struct mqtt_subscription *mqtt_subscription_add(struct mqtt_client *c, struct span filter)
{
    struct mqtt_subscription *sub = mem_alloc(sizeof(*sub) + filter.len);
    *sub = (struct mqtt_subscription){.client = c, .filter = span_of(sub + 1, filter.len)};
    memcpy(sub + 1, filter.ptr, filter.len);
    list_add_tail(&c->subscriptions, &sub->link);
    c->subscriptions_count++;
    budget_charge(c->service->shared->budget, BUDGET_ROUTES, memory_of(filter));
    return sub;
}

void mqtt_subscription_free(struct mqtt_subscription *sub)
{
    mqtt_direct_remove(sub);
    map_cursor_close(&sub->retained);
    list_remove(&sub->link);
    sub->client->subscriptions_count--;
    budget_release(sub->client->service->shared->budget, BUDGET_ROUTES, memory_of(sub->filter));
    sub->client->retained_due -= sub->wants_retained;
    free(sub);
}

static struct mqtt_subscription *find(struct mqtt_client *c, struct span filter)
{
    list_each(item, &c->subscriptions)
    {
        struct mqtt_subscription *sub = list_entry(item, struct mqtt_subscription, link);
        if (span_equal(sub->filter, filter)) {
            return sub;
        }
    }
    return NULL;
}

static struct mqtt_name queue_name_for(const struct mqtt_client *c, struct span filter, bool is_direct)
{
    return mqtt_filter_is_shared(filter) ? mqtt_shared_queue_name(filter)
                                         : mqtt_session_queue_name(span_str(c->id), !is_direct);
}

static const struct broker_queue *queue_for(struct mqtt_client *c, struct span filter)
{
    struct broker_vhost *v = session_vhost(&c->session);
    const struct mqtt_name name = queue_name_for(c, filter, false);
    return v ? broker_queue_find(v, span_str(name.text)) : NULL;
}

// A direct subscription needs the permissions of the queue that RabbitMQ would give it.
bool mqtt_may_subscribe(struct mqtt_client *c, struct span filter, bool is_direct)
{
    struct broker *b = c->service->shared->broker;
    struct broker_vhost *v = session_vhost(&c->session);
    const struct mqtt_name name = queue_name_for(c, filter, is_direct);
    for (enum broker_access access = 0; access < ACCESS_KINDS; access++) {
        if (!v || !broker_allowed(b, mqtt_caller(c), v, access, SUBJECT_QUEUE, span_str(name.text))) {
            return false;
        }
    }
    const struct span exchange = span_str(c->service->settings.exchange);
    uint8_t key[MQTT_TOPIC_BYTES_MAX];
    return broker_allowed(b, mqtt_caller(c), v, ACCESS_READ, SUBJECT_EXCHANGE, exchange) &&
           broker_topic_allowed(b, mqtt_caller(c), v, ACCESS_READ, exchange,
                                mqtt_key_of(mqtt_filter_unshared(filter), MQTT_KEY_PLAIN, key));
}

// ---- queues and bindings ----

// The queue of a stored session outlives it only if its record is lost, and x-expires then removes it.
static void put_durable_arguments(const struct mqtt_client *c, struct buf *to)
{
    const struct mqtt_settings *settings = &c->service->settings;
    const char *fallback = queue_type_name(queue_type_fallback());
    const char *type = settings->durable_queue_type ? settings->durable_queue_type : fallback;
    table_put_text(to, "x-queue-type", type);
    if (strcmp(type, fallback) != 0) {
        table_put_i64(to, "x-delivery-limit", -1);  // A client that reconnects often must not lose messages.
    }
    if (settings->session_expiry_max_s < EXPIRES_MAX_S) {
        table_put_i64(to, "x-expires", (settings->session_expiry_max_s + INT64_C(60)) * 1000);
    }
}

static void declare(struct mqtt_client *c, mqtt_step_fn *step)
{
    const struct mqtt_request *r = c->request;
    const bool is_durable = c->is_stored || mqtt_filter_is_shared(r->filter);
    const struct mqtt_name name = queue_name_for(c, r->filter, false);
    struct buf arguments = {0};
    if (is_durable) {
        put_durable_arguments(c, &arguments);
    }
    if ((r->options & MQTT_OPTION_QOS) == 2) {
        table_put_i64(&arguments, "x-deduplication-window", DEDUPLICATION_WINDOW_MS);
    }
    mqtt_wait(c, step);
    broker_queue_declare(c->service->shared->broker, session_vhost(&c->session), session_caller(&c->session),
                         &(struct broker_queue_declare){.name = span_str(name.text),
                                                        .is_durable = is_durable,
                                                        .is_exclusive = !is_durable,
                                                        .arguments = buf_span(&arguments),
                                                        .connection = c->session.id},
                         mqtt_broker_done, c);
    buf_deinit(&arguments);
}

// The topic permission has been checked with the client id, which the broker's own check lacks.
static void change_binding(struct mqtt_client *c, bool is_unbind, mqtt_step_fn *step)
{
    const struct span filter = c->request->filter;
    const struct mqtt_name name = queue_name_for(c, filter, false);
    uint8_t key[MQTT_TOPIC_BYTES_MAX];
    mqtt_wait(c, step);
    broker_bind(c->service->shared->broker, session_vhost(&c->session), BROKER_ITSELF,
                &(struct broker_bind){.source = span_str(c->service->settings.exchange),
                                      .destination = span_str(name.text),
                                      .key = mqtt_key_of(mqtt_filter_unshared(filter), MQTT_KEY_ESCAPED, key),
                                      .to_queue = true,
                                      .is_unbind = is_unbind,
                                      .connection = c->session.id},
                mqtt_broker_done, c);
}

// The acknowledgement of a QoS 2 message must be proven to be stored (flights.c).
static void prepare_for_qos(struct mqtt_source *source, uint8_t options)
{
    if (source->client->is_stored && (options & MQTT_OPTION_QOS) == 2 && !source->consumer.is_queue_gone) {
        queue_session_set_transactional(source->consumer.queue);
    }
}

static bool consume(struct mqtt_client *c, struct mqtt_subscription *sub, uint8_t options)
{
    const bool is_shared = mqtt_filter_is_shared(sub->filter);
    struct mqtt_source **source = is_shared ? &sub->source : &c->own;
    const struct broker_queue *q = *source ? NULL : queue_for(c, sub->filter);
    if (q) {
        *source = mqtt_source_start(c, q, is_shared ? sub : NULL);
    }
    if (*source) {
        prepare_for_qos(*source, options);
    }
    return *source != NULL;
}

// ---- resuming a session ----

static void resume_after_binding(struct mqtt_client *c)
{
    if (c->rc == RC_OK) {
        mqtt_subscriptions_resume(c);
    } else {
        mqtt_close(c, MQTT_UNAVAILABLE, "a shared subscription cannot be restored");
    }
}

static void resume_after_declaring(struct mqtt_client *c)
{
    if (queue_for(c, c->request->filter)) {
        change_binding(c, false, resume_after_binding);
    } else {
        mqtt_close(c, MQTT_UNAVAILABLE, "the queue of a shared subscription cannot be declared");
    }
}

void mqtt_subscriptions_resume(struct mqtt_client *c)
{
    list_each(item, &c->subscriptions)
    {
        const struct mqtt_subscription *sub = list_entry(item, struct mqtt_subscription, link);
        if (session_vhost(&c->session) && mqtt_filter_is_shared(sub->filter) && !queue_for(c, sub->filter)) {
            c->request->filter = sub->filter;
            c->request->options = sub->options;
            declare(c, resume_after_declaring);
            return;
        }
    }
    list_each(item, &c->subscriptions)
    {
        struct mqtt_subscription *sub = list_entry(item, struct mqtt_subscription, link);
        if (!consume(c, sub, sub->options)) {
            mqtt_close(c, MQTT_UNAVAILABLE, "a queue of the session is not available");
            return;
        }
    }
    // The queue may still hold messages after the last UNSUBSCRIBE, and must not expire while the client is
    // here.
    const struct broker_queue *q = c->own ? NULL : queue_for(c, span_str(""));
    if (q) {
        c->own = mqtt_source_start(c, q, NULL);
    }
    mqtt_accept(c);
}

// ---- one filter ----

static void next_filter(struct mqtt_client *c);

static void answer_filter(struct mqtt_client *c, uint8_t reason)
{
    buf_u8(&c->request->reasons, reason);
    c->request->is_unauthorized |= reason == MQTT_NOT_AUTHORIZED;
    c->step = next_filter;
    mqtt_schedule(c);
}

static void grant(struct mqtt_client *c, struct mqtt_subscription *sub, bool is_new)
{
    const struct mqtt_request *r = c->request;
    sub->options = r->options;
    sub->id = r->subscription_id;
    if (!mqtt_filter_is_shared(sub->filter) && !(r->options & MQTT_OPTION_RETAINED_NEVER) &&
        (is_new || !(r->options & MQTT_OPTION_RETAINED_IF_NEW))) {
        map_cursor_close(&sub->retained);
        sub->is_scanning = false;
        c->retained_due += !sub->wants_retained;
        sub->wants_retained = true;
    }
    answer_filter(c, r->options & MQTT_OPTION_QOS);
}

static void answer_failure(struct mqtt_client *c)
{
    answer_filter(c, c->code == ACCESS_REFUSED ? MQTT_NOT_AUTHORIZED : MQTT_FAILED);
}

static void after_binding(struct mqtt_client *c)
{
    if (c->rc != RC_OK) {
        answer_failure(c);
        return;
    }
    struct mqtt_subscription *known = find(c, c->request->filter);
    struct mqtt_subscription *sub = known ? known : mqtt_subscription_add(c, c->request->filter);
    if (consume(c, sub, c->request->options)) {
        mqtt_direct_remove(sub);
        grant(c, sub, !known);
        return;
    }
    if (!known) {
        mqtt_subscription_free(sub);
    }
    answer_filter(c, MQTT_FAILED);
}

// A declaration also fails if another member has just made the shared queue with other arguments.
static void after_declaring(struct mqtt_client *c)
{
    if (queue_for(c, c->request->filter)) {
        change_binding(c, false, after_binding);
    } else {
        answer_failure(c);
    }
}

static void subscribe(struct mqtt_client *c)
{
    const struct mqtt_request *r = c->request;
    struct mqtt_subscription *sub = find(c, r->filter);
    const struct broker_exchange *x =
        broker_exchange_find(session_vhost(&c->session), span_str(c->service->settings.exchange));
    // A federation link can only pass on a subscription that has a binding.
    const bool may_be_direct =
        sub ? sub->node != NULL : !x || !broker_policy_federates(broker_exchange_policy(x));
    const bool is_direct = may_be_direct && !c->is_stored && (r->options & MQTT_OPTION_QOS) == 0 &&
                           !mqtt_filter_is_shared(r->filter);
    if (!mqtt_may_subscribe(c, r->filter, is_direct)) {
        answer_filter(c, MQTT_NOT_AUTHORIZED);
    } else if (!sub && !has_room(c)) {
        answer_filter(c, MQTT_QUOTA_EXCEEDED);
    } else if (!x || x->type != EXCHANGE_TOPIC) {
        answer_filter(c, MQTT_NOT_ACCEPTED);
    } else if (is_direct && sub) {
        grant(c, sub, false);
    } else if (is_direct) {
        sub = mqtt_subscription_add(c, r->filter);
        mqtt_direct_add(sub);
        grant(c, sub, true);
    } else if (queue_for(c, r->filter)) {
        change_binding(c, false, after_binding);
    } else {
        declare(c, after_declaring);
    }
}

// A level "*" in a filter gives the same binding key as "+".
static bool shares_binding(struct mqtt_client *c, const struct mqtt_subscription *sub)
{
    uint8_t own[MQTT_TOPIC_BYTES_MAX], theirs[MQTT_TOPIC_BYTES_MAX];
    const struct span key = mqtt_key_of(sub->filter, MQTT_KEY_ESCAPED, own);
    list_each(item, &c->subscriptions)
    {
        const struct mqtt_subscription *other = list_entry(item, struct mqtt_subscription, link);
        if (other != sub && !other->node && other->filter.len == key.len &&
            span_equal(mqtt_key_of(other->filter, MQTT_KEY_ESCAPED, theirs), key)) {
            return true;
        }
    }
    return false;
}

static void after_unbinding(struct mqtt_client *c)
{
    answer_filter(c, c->rc == RC_OK ? MQTT_SUCCESS : MQTT_FAILED);
}

static void after_leaving(struct mqtt_client *c)
{
    mqtt_source_end(c->request->left, true);
    answer_filter(c, MQTT_SUCCESS);
}

// The stored session gives a subscription up before its binding goes, so that it never has one without a
// binding.
static void unbind(struct mqtt_client *c)
{
    if (session_vhost(&c->session)) {
        change_binding(c, true, after_unbinding);
    } else {
        answer_filter(c, MQTT_FAILED);
    }
}

static void unsubscribe(struct mqtt_client *c)
{
    struct mqtt_subscription *sub = find(c, c->request->filter);
    if (!sub) {
        answer_filter(c, MQTT_NO_SUBSCRIPTION);
        return;
    }
    if (sub->source) {
        c->request->left = sub->source;
        sub->source->shared = NULL;
        mqtt_session_save_then(c, after_leaving);
    } else if (sub->node || shares_binding(c, sub)) {
        answer_filter(c, MQTT_SUCCESS);
    } else {
        mqtt_session_save_then(c, unbind);
    }
    mqtt_subscription_free(sub);
}

// ---- the packet ----

static void answer(struct mqtt_client *c)
{
    const struct mqtt_request *r = c->request;
    const size_t before = c->out.len;
    mqtt_put_reasons(&c->out, c->version, r->packet.type == MQTT_SUBSCRIBE ? MQTT_SUBACK : MQTT_UNSUBACK,
                     r->packet.id, buf_span(&r->reasons));
    mqtt_replied(c, before);
    if (r->is_unauthorized && c->service->settings.disconnects_unauthorized) {
        mqtt_close(c, MQTT_NOT_AUTHORIZED, "the user lacks a permission for a subscription");
    }
    mqtt_request_free(c);
}

// The barrier brings the retained messages up to date.
static void after_announcing(struct mqtt_client *c)
{
    mqtt_wait(c, answer);
    broker_read_barrier(c->service->shared->broker, mqtt_broker_done, c);
}

static void after_saving(struct mqtt_client *c)
{
    mqtt_wait(c, after_announcing);
    mqtt_peers_announce(c);
}

static void next_filter(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    const bool is_subscribe = r->packet.type == MQTT_SUBSCRIBE;
    if (!mqtt_filter_next(&r->filters, &r->filter, is_subscribe ? &r->options : NULL)) {
        mqtt_session_save_then(c, is_subscribe ? after_saving : answer);
    } else if (!session_vhost(&c->session)) {
        mqtt_close(c, MQTT_ADMINISTRATIVE, "the vhost is deleted");
    } else if (r->filter.len > MQTT_TOPIC_BYTES_MAX || !mqtt_filter_is_valid(r->filter)) {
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
    r->subscription_id = mqtt_properties_number(r->packet.properties, MQTT_SUBSCRIPTION_ID, 0);
    next_filter(c);
}
