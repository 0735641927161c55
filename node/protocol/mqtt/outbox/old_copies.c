// SPDX-License-Identifier: Apache-2.0
// Frozen: choosing among the copies of a message that a release up to 0.5.0 has left in a session's queues.
//
// Those releases sent it by every way that leads to a session. The present subscriptions then have to tell
// which copy counts, and can be wrong about one at QoS 0 if they have changed. A session goes by these rules
// only until its queue for QoS 0 has delivered what it had.
#include "node/protocol/mqtt/outbox/outbox.h"

enum { DELIVERED_MAX = 4096, DELIVERED_BYTES = 32 };  // Of mqtt_ways.delivered, and for each id in it.

void mqtt_old_copies_end(struct mqtt_client *c)
{
    if (c->ways.has_one_way) {
        return;
    }
    if (mqtt_sources_own(&c->sources, 0) && mqtt_sources_own(&c->sources, 1)) {
        mqtt_backlog_add_old_copies(c);
    } else {
        c->ways.has_one_way = true;
    }
}

void mqtt_old_copies_note_sent(struct mqtt_client *c)
{
    c->ways.has_one_way = true;
}

// By the QoS of a session's queue: a matching subscription is bound to it, or once was.
struct bindings {
    const struct mqtt_message *message;
    bool is_bound[MQTT_SESSION_QUEUES], was_bound[MQTT_SESSION_QUEUES];
};

static void note_binding(void *ctx, const struct mqtt_subscription *sub)
{
    struct bindings *b = ctx;
    if (!mqtt_is_local(sub, b->message) && !mqtt_retained_has_overtaken(sub, b->message)) {
        b->is_bound[mqtt_queue_qos(&sub->terms)] |= !sub->node;
        b->was_bound[!mqtt_queue_qos(&sub->terms)] |= (sub->terms.flags & MQTT_HAS_MOVED) != 0;
    }
}

static struct bindings bindings_of(const struct mqtt_client *c, const struct mqtt_message *m)
{
    struct bindings b = {.message = m};
    mqtt_subscriptions_match(c, m->topic, note_binding, &b);
    return b;
}

void mqtt_forget_delivered(struct mqtt_client *c)
{
    budget_release(c->service->shared->budget, BUDGET_MQTT,
                   (uint64_t)map_count(&c->ways.delivered) * DELIVERED_BYTES);
    map_deinit(&c->ways.delivered);
    map_init_u64(&c->ways.delivered);
}

// `way` is a source, or the client for a direct subscription. Only messages of MQTT publishers have an id.
static void note_delivered(struct mqtt_client *c, const struct mqtt_message *m, void *way)
{
    if (m->id.connection == 0) {
        return;
    }
    if (map_count(&c->ways.delivered) == DELIVERED_MAX) {
        mqtt_forget_delivered(c);
    }
    if (!map_get(&c->ways.delivered, mqtt_message_number(m))) {
        map_put(&c->ways.delivered, mqtt_message_number(m), way);
        budget_charge(c->service->shared->budget, BUDGET_MQTT, DELIVERED_BYTES);
    }
}

static void note_bound_for_qos0(void *ctx, const struct mqtt_subscription *sub)
{
    *(bool *)ctx |= !sub->node && mqtt_queue_qos(&sub->terms) == 0;
}

// A topic with a dot is also routed as if that were a slash, and so reaches bindings that it does not match.
static bool has_strayed_into_qos0_queue(struct mqtt_client *c, const struct mqtt_message *m)
{
    uint8_t undotted[MQTT_TOPIC_BYTES_MAX];
    bool is_bound = false;
    if (memchr(m->topic.ptr, '.', m->topic.len)) {
        mqtt_subscriptions_match(c, mqtt_topic_of(m->topic, undotted), note_bound_for_qos0, &is_bound);
    }
    return is_bound;
}

// A message that also matches a subscription with a queue comes that way.
bool mqtt_old_direct_copy_counts(struct mqtt_client *c, const struct mqtt_message *m)
{
    const struct bindings b = bindings_of(c, m);
    if (b.is_bound[0] || b.is_bound[1]) {
        return false;
    }
    if (c->request && c->request->is_getting_queue) {  // Meanwhile, a message can come both ways.
        note_delivered(c, m, c);
    }
    return true;
}

// A subscription that has moved takes messages from both queues, and another binding may put a message into
// the queue that it has left. A copy from the other queue is only dropped if it would go at QoS 0.
bool mqtt_old_queued_copy_counts(struct mqtt_source *source, const struct mqtt_message *m, uint8_t qos)
{
    struct mqtt_client *c = source->client;
    const struct bindings b = bindings_of(c, m);
    bool is_wanted;
    if (source->way == MQTT_BY_QUEUE_0) {
        is_wanted =
            (b.is_bound[0] && !b.is_bound[1]) || (b.was_bound[0] && !has_strayed_into_qos0_queue(c, m));
    } else {
        is_wanted = b.is_bound[1] || b.was_bound[1] || b.is_bound[0];
    }
    if (!is_wanted) {
        return false;
    }
    const void *way = m->id.connection != 0 ? map_get(&c->ways.delivered, mqtt_message_number(m)) : NULL;
    if (!way && (b.was_bound[0] || b.was_bound[1])) {
        note_delivered(c, m, source);
    }
    return !way || way == source || (way != c && qos > 0);
}
