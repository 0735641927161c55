// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/mqtt/client.h"

enum { BATCH_BYTES = 256 << 10 };   // A batch for another worker is sent at once when it has this size.
enum { SEARCH_STEPS_FREE = 1000 };  // For each message. Further ones come out of MQTT_STEPS_PER_TURN.
enum { INTEREST_BYTES_MAX = 64 };   // Of a first level, because the key of a long topic is cut.
enum { BACKLOG_BYTES = 16 << 20 };  // Further messages are dropped.

// Takes a topic, a filter or a routing key. A dot, and what stands for it under mqtt.sparkplug, end the
// first level too, so that all three agree.
static unsigned interest_of(struct span vhost, struct span text)
{
    size_t len = 0;
    while (len < text.len && len < INTEREST_BYTES_MAX && !memchr("/.+#", text.ptr[len], 4) &&
           !span_starts_with(span_of(text.ptr + len, text.len - len), "___")) {
        len++;
    }
    return (unsigned)(hash_u64(hash_bytes(vhost) + hash_bytes(span_of(text.ptr, len))) % MQTT_INTEREST_BITS);
}

// A filter that starts with a wildcard has the bit of the empty level.
static uint64_t interests_in(struct span vhost, struct span topic)
{
    return UINT64_C(1) << interest_of(vhost, topic) | UINT64_C(1) << interest_of(vhost, span_str(""));
}

void mqtt_receiver_init(struct mqtt_client *c)
{
    list_init(&c->receiver.link);
}

void mqtt_receiver_end(struct mqtt_client *c)
{
    mqtt_subscriptions_each(sub, &c->subscriptions)
    {
        mqtt_direct_remove(sub);
    }
    list_remove(&c->receiver.link);
}

void mqtt_direct_add(struct mqtt_subscription *sub)
{
    struct mqtt_direct *d = &sub->client->service->direct;
    const struct span vhost = sub->client->session.vhost_name;
    struct topic_tree *tree = map_get_bytes(&d->vhosts, vhost);
    if (!tree) {
        tree = mem_zalloc(sizeof(*tree));
        map_put_bytes(&d->vhosts, vhost, tree);
    }
    sub->node = topic_tree_add(tree, sub->terms.filter);
    if (!sub->node->value) {
        sub->node->value = mem_alloc(sizeof(struct list));
        list_init(sub->node->value);
    }
    sub->client->receiver.subscriptions_count++;
    list_add_tail(sub->node->value, &sub->direct_link);
    d->counts[interest_of(vhost, sub->terms.filter)]++;
    mqtt_filters_count(&d->filters, vhost, sub->terms.filter, true, &d->changes);
}

void mqtt_direct_remove(struct mqtt_subscription *sub)
{
    if (!sub->node) {
        return;
    }
    struct mqtt_direct *d = &sub->client->service->direct;
    d->counts[interest_of(sub->client->session.vhost_name, sub->terms.filter)]--;
    mqtt_filters_count(&d->filters, sub->client->session.vhost_name, sub->terms.filter, false, &d->changes);
    sub->client->service->peers.announce_at_ns = 0;
    sub->client->receiver.subscriptions_count--;
    list_remove(&sub->direct_link);
    struct topic_tree *tree = map_get_bytes(&d->vhosts, sub->client->session.vhost_name);
    struct list *others = sub->node->value;
    if (list_is_empty(others)) {
        topic_tree_remove(tree, sub->node);
        free(others);
    }
    if (!tree->first_levels) {
        free(map_remove_bytes(&d->vhosts, sub->client->session.vhost_name));
    }
    sub->node = NULL;
}

uint64_t mqtt_direct_interests(const struct mqtt_direct *d)
{
    uint64_t interests = 0;
    for (unsigned bit = 0; bit < MQTT_INTEREST_BITS; bit++) {
        interests |= (uint64_t)(d->counts[bit] > 0) << bit;
    }
    return interests;
}

// The levels by which a message finds its subscribers. A slash within a word of a routing key separates none,
// as for a binding.
static struct span levels_of(const struct mqtt_message *m, struct span key, struct mqtt_key_storage *to)
{
    if (key.len == 0 || key.len > MQTT_TOPIC_BYTES_MAX || !memchr(key.ptr, '/', key.len)) {
        return m->topic;
    }
    for (size_t i = 0; i < key.len; i++) {
        to->bytes[i] = key.ptr[i] == '.' ? '/' : key.ptr[i] == '/' ? '\0' : key.ptr[i];
    }
    return span_of(to->bytes, key.len);
}

static bool has_filter_for(struct mqtt_service *s, struct span vhost, struct span topic, uint64_t interests)
{
    struct mqtt_direct *d = &s->direct;
    const uint64_t shared_steps = MQTT_STEPS_PER_TURN - d->search_steps;
    uint64_t steps = SEARCH_STEPS_FREE + shared_steps;
    bool is_found = mqtt_filters_match(&d->filters, vhost, topic, &steps);
    uint32_t pos = 0;
    for (const struct mqtt_peer *peer;
         !is_found && (peer = map_next(&s->peers.interested, &pos, NULL, NULL));) {
        is_found = (peer->interests & interests) &&
                   (!peer->has_filters || mqtt_filters_match(&peer->filters, vhost, topic, &steps));
    }
    d->search_steps += shared_steps - min_u64(steps, shared_steps);
    return is_found;
}

static bool is_of_interest(const struct mqtt_service *s, struct span vhost, struct span key,
                           uint64_t interests)
{
    if (s->direct.counts[interest_of(vhost, key)] > 0 ||
        s->direct.counts[interest_of(vhost, span_str(""))] > 0) {
        return true;
    }
    uint32_t pos = 0;
    for (const struct mqtt_peer *peer; (peer = map_next(&s->peers.interested, &pos, NULL, NULL));) {
        if (peer->interests & interests) {
            return true;
        }
    }
    return false;
}

bool mqtt_direct_has_subscriber(void *service, struct span vhost, const struct queue_publish *m)
{
    struct mqtt_service *s = service;
    mqtt_interested_catch_up(s);
    if (map_count(&s->direct.vhosts) == 0 && map_count(&s->peers.interested) == 0) {
        return false;
    }
    const struct span key = mqtt_key_cut(m->routing_keys[0]);
    const uint64_t interests = interests_in(vhost, key);
    if (!is_of_interest(s, vhost, key, interests)) {
        return false;
    }
    struct buf joined = {0};
    struct convert_message stored = {m->exchange, key, m->header, .body = m->body};
    if (m->body_more.len > 0) {
        buf_span_bytes(&joined, m->body);
        buf_span_bytes(&joined, m->body_more);
        stored.body = buf_span(&joined);
    }
    struct mqtt_message message;
    struct mqtt_key_storage storage;
    const bool is_found = mqtt_read_delivered(s, &stored, &message) &&
                          has_filter_for(s, vhost, levels_of(&message, key, &storage), interests);
    buf_deinit(&joined);
    return is_found;
}

// ---- delivering ----

// Where a message was routed.
struct address {
    struct span vhost;
    struct span queues;  // As in struct mqtt_direct.
    uint32_t node;       // It is not encoded with the message.
};

static int compare_groups(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(uint64_t));
}

bool mqtt_direct_is_queued_for(const struct mqtt_client *c)
{
    struct mqtt_direct *d = &c->service->direct;
    const size_t count = d->queues.len / sizeof(uint64_t);
    if (count > 1 && !d->are_queues_sorted) {
        qsort(d->queues.ptr, count, sizeof(uint64_t), compare_groups);
        d->are_queues_sorted = true;
        d->steps += count;
    }
    for (size_t qos = 0; count > 0 && qos < MQTT_SESSION_QUEUES; qos++) {
        const struct mqtt_source *own = mqtt_sources_own(&c->sources, qos);
        if (own && bsearch(&own->consumer.group, d->queues.ptr, count, sizeof(uint64_t), compare_groups)) {
            return true;
        }
    }
    return false;
}

bool mqtt_direct_has_reached(const struct mqtt_client *c, uint64_t mark)
{
    const uint64_t taken = c->service->direct.backlog_taken;
    return taken > mark || (taken == mark && list_is_empty(&c->receiver.link));
}

struct match {
    struct mqtt_service *service;
    struct span exchange;  // To which the message was published.
    struct mqtt_message message;
    uint64_t copy_steps;  // For each subscriber.
    bool is_large;        // Its subscribers are only collected (fanout.c).
};

static void deliver_to(void *ctx, void *value)
{
    const struct match *m = ctx;
    struct list *subscriptions = value;
    list_each(item, subscriptions)
    {
        struct mqtt_client *c = list_entry(item, struct mqtt_subscription, direct_link)->client;
        m->service->direct.steps++;
        if (c->receiver.last_message == m->service->direct.messages) {
            continue;
        }
        c->receiver.last_message = m->service->direct.messages;
        if (m->is_large) {
            list_add_tail(&m->service->direct.receivers, &c->receiver.link);
        } else {
            m->service->direct.steps += mqtt_deliver_direct(c, m->exchange, &m->message) + m->copy_steps;
        }
    }
}

static void deliver_here(struct mqtt_service *s, const struct address *address,
                         const struct convert_message *stored)
{
    const struct topic_tree *tree = map_get_bytes(&s->direct.vhosts, address->vhost);
    struct match m = {.service = s, .exchange = stored->exchange};
    s->direct.steps++;
    if (tree && mqtt_read_delivered(s, stored, &m.message)) {
        m.copy_steps = (stored->header.len + stored->body.len) / MQTT_STEP_BYTES;
        m.is_large = m.message.properties.len + m.message.payload.len >= BUDGET_WINDOW_MIN;
        s->direct.messages++;
        s->direct.origin_node = address->node;
        s->direct.are_queues_sorted = false;
        s->direct.queues.len = 0;
        buf_span_bytes(&s->direct.queues, address->queues);
        struct mqtt_key_storage storage;
        const uint64_t steps =
            topic_tree_match(tree, levels_of(&m.message, stored->routing_key, &storage), deliver_to, &m);
        s->direct.steps += steps;
        mqtt_fanout_begin(s, m.exchange, &m.message);
    }
}

static void put_message(struct buf *to, const struct address *address, const struct queue_publish *m)
{
    buf_u8(to, 0);  // Reserved.
    buf_str32(to, address->queues);
    buf_str8(to, address->vhost);
    buf_str8(to, m->exchange);
    buf_str8(to, m->routing_keys[0]);
    buf_str32(to, m->header);
    buf_u32(to, (uint32_t)(m->body.len + m->body_more.len));
    buf_span_bytes(to, m->body);
    buf_span_bytes(to, m->body_more);
}

static struct convert_message read_message(struct reader *r, uint32_t node, struct address *address)
{
    reader_u8(r);
    *address = (struct address){.queues = reader_str32(r), .node = node};
    address->vhost = reader_str8(r);
    struct convert_message m = {.exchange = reader_str8(r)};
    m.routing_key = reader_str8(r);
    m.header = reader_str32(r);
    m.body = reader_str32(r);
    return m;
}

// Once the turn has had its share of matching, messages wait in their order.
static void deliver_or_defer(struct mqtt_service *s, const struct address *address,
                             const struct convert_message *m)
{
    struct mqtt_direct *d = &s->direct;
    if (!mqtt_direct_is_behind(d) && d->steps < MQTT_STEPS_PER_TURN) {
        deliver_here(s, address, m);
        return;
    }
    d->deferred++;
    if (d->backlog.len - d->backlog_pos >= budget_window(s->shared->budget, BUDGET_OUTPUT, BACKLOG_BYTES)) {
        s->counters[MQTT_COUNT_DROPPED]++;
        return;
    }
    struct span key = m->routing_key;
    d->backlog_added++;
    buf_u32(&d->backlog, address->node);
    put_message(&d->backlog, address,
                &(struct queue_publish){
                    .exchange = m->exchange, .routing_keys = &key, .header = m->header, .body = m->body});
    budget_set(s->shared->budget, BUDGET_OUTPUT, &d->backlog_charged, d->backlog.cap);
}

void mqtt_direct_turn(struct mqtt_service *s)
{
    struct mqtt_direct *d = &s->direct;
    d->steps = d->search_steps = 0;
    if (d->fanout) {
        mqtt_fanout_continue(s);
    }
    if (d->backlog.len == 0) {
        return;
    }
    struct reader r = reader_of(span_of(d->backlog.ptr + d->backlog_pos, d->backlog.len - d->backlog_pos));
    while (reader_left(&r) > 0 && !d->fanout && d->steps < MQTT_STEPS_PER_TURN) {
        struct address address;
        const uint32_t node = reader_u32(&r);
        const struct convert_message m = read_message(&r, node, &address);
        d->backlog_taken++;
        deliver_here(s, &address, &m);
    }
    d->backlog_pos += r.pos;
    if (d->backlog_pos >= d->backlog.len / 2) {
        buf_consume(&d->backlog, d->backlog_pos);
        d->backlog_pos = 0;
    }
    if (d->backlog.len == 0) {
        buf_deinit(&d->backlog);
        budget_set(s->shared->budget, BUDGET_OUTPUT, &d->backlog_charged, 0);
    }
}

void mqtt_direct_receive(struct mqtt_service *s, uint32_t node, struct span messages)
{
    for (struct reader r = reader_of(messages); reader_left(&r) > 0;) {
        struct address address;
        const struct convert_message m = read_message(&r, node, &address);
        if (!r.is_bad) {
            deliver_or_defer(s, &address, &m);
        }
    }
}

void mqtt_direct_publish(void *service, struct span vhost, const struct queue_publish *m, struct span queues)
{
    struct mqtt_service *s = service;
    if (m->routing_keys[0].len > MQTT_KEY_BYTES_MAX) {
        return;  // It cannot be a topic.
    }
    const struct address address = {vhost, queues, s->shared->cluster.node_id};
    if (map_count(&s->direct.vhosts) > 0 && m->body_more.len == 0) {
        const struct convert_message whole = {m->exchange, m->routing_keys[0], m->header, .body = m->body};
        deliver_or_defer(s, &address, &whole);
    } else if (map_count(&s->direct.vhosts) > 0) {
        struct buf joined = {0};
        put_message(&joined, &address, m);
        mqtt_direct_receive(s, address.node, buf_span(&joined));
        buf_deinit(&joined);
    }
    mqtt_interested_catch_up(s);
    const uint64_t interests =
        map_count(&s->peers.interested) > 0 ? interests_in(vhost, m->routing_keys[0]) : 0;
    uint32_t pos = 0;
    for (struct mqtt_peer *peer; (peer = map_next(&s->peers.interested, &pos, NULL, NULL));) {
        if (peer->interests & interests) {
            put_message(&peer->messages, &address, m);
            peer->messages_count++;
        }
        if (peer->messages.len >= BATCH_BYTES) {
            mqtt_peer_flush(s, peer);
        }
    }
}
