// SPDX-License-Identifier: Apache-2.0
#include "node/broker/nodes.h"
#include "node/protocol/mqtt/client.h"

enum { ROUND_TIMEOUT_MS = 3000, ANNOUNCE_INTERVAL_MS = 2000, INTEREST_LIFETIME_MS = 60000 };

struct round {
    struct list link;
    uint64_t token, deadline_ns;
    uint32_t unanswered;
    struct mqtt_client *client;
};

struct visit {
    struct list link;
    Cluster__CourierHead head;
    struct mqtt_key key;  // Of a claim.
    uint64_t deadline_ns;
};

static uint64_t after_ms(const struct mqtt_service *s, uint64_t ms)
{
    return mqtt_now_ns(s) + ms * MQTT_NS_PER_MS;
}

void mqtt_peers_init(struct mqtt_service *s)
{
    struct mqtt_peers *p = &s->peers;
    map_init_u64(&p->interested);
    map_init_u64(&p->rounds);
    list_init(&p->by_age);
    list_init(&p->held);
    p->announce_at_ns = UINT64_MAX;
}

static bool send_to(struct mqtt_service *s, uint32_t node, uint32_t worker, const Cluster__CourierHead *head,
                    const struct mqtt_key *key)
{
    struct buf payload = {0};
    if (head->kind == CLUSTER__COURIER_KIND__MQTT_CLAIM) {
        buf_span_bytes(&payload, mqtt_key_span(key));
    }
    return session_relay_send(s->sessions, node, worker, head, &payload);
}

// ---- starting a round ----

struct broadcast {
    struct mqtt_service *service;
    Cluster__CourierHead head;
    const struct mqtt_key *key;
    uint32_t sent;
};

static void send_to_node(void *ctx, const struct broker_node *n)
{
    struct broadcast *b = ctx;
    if (!queue_node_is_down(b->service->shared->queues, n->node_id)) {
        b->sent += send_to(b->service, n->node_id, 0, &b->head, b->key);
    }
}

// Without a client nobody waits, and no answers are sent. A claim's token also names its connection.
static void broadcast(struct mqtt_service *s, Cluster__CourierKind kind, uint64_t value,
                      struct mqtt_client *c)
{
    struct broadcast b = {.service = s, .head = CLUSTER__COURIER_HEAD__INIT, .key = c ? &c->key : NULL};
    b.head.kind = kind;
    b.head.value = value;
    b.head.asking_node = s->shared->cluster.node_id;
    b.head.asking_worker = s->shared->cluster.worker;
    if (c) {
        const bool is_claim = kind == CLUSTER__COURIER_KIND__MQTT_CLAIM;
        b.head.token = is_claim ? c->nonce : ++s->peers.tokens;
        b.head.index = is_claim ? 0 : metastore_seen(s->metastore, s->shared->cluster.worker);
    }
    broker_node_each(s->shared->broker, send_to_node, &b);
    if (c) {
        struct round *round = mem_alloc(sizeof(*round));
        *round = (struct round){.token = b.head.token,
                                .deadline_ns = after_ms(s, ROUND_TIMEOUT_MS),
                                .unanswered = b.sent,
                                .client = c};
        map_put(&s->peers.rounds, round->token, round);
        list_add_tail(&s->peers.by_age, &round->link);
    }
}

static void announce(struct mqtt_service *s, struct mqtt_client *c)
{
    const uint64_t interests = mqtt_direct_interests(&s->direct);
    s->peers.announce_at_ns = interests != 0 ? after_ms(s, ANNOUNCE_INTERVAL_MS) : UINT64_MAX;
    broadcast(s, CLUSTER__COURIER_KIND__MQTT_INTEREST, interests, c);
}

void mqtt_peers_announce(struct mqtt_client *c)
{
    announce(c->service, c);
}

void mqtt_peers_claim(struct mqtt_client *c)
{
    broadcast(c->service, CLUSTER__COURIER_KIND__MQTT_CLAIM, (uint64_t)c->session.connected_at_ms, c);
}

static void round_end(struct mqtt_service *s, struct round *round)
{
    map_remove(&s->peers.rounds, round->token);
    list_remove(&round->link);
    mqtt_resume(round->client, RC_OK);
    free(round);
}

// ---- being visited ----

// Of two connections that claim an id at the same time, the later one stays.
static void take_over(struct mqtt_service *s, const struct visit *v)
{
    for (struct mqtt_client *c = map_get_bytes(&s->clients, mqtt_key_span(&v->key)); c; c = c->same_key) {
        const uint64_t since = (uint64_t)c->session.connected_at_ms;
        const bool is_later = since != v->head.value ? since > v->head.value : c->nonce > v->head.token;
        if (c->nonce != v->head.token && !(c->is_claiming && is_later)) {
            mqtt_lose_session(c);
        }
    }
}

static void peer_forget(struct mqtt_service *s, uint64_t id)
{
    struct mqtt_peer *peer = map_remove(&s->peers.interested, id);
    if (peer) {
        buf_deinit(&peer->messages);
        free(peer);
    }
}

static void note_interests(struct mqtt_service *s, const Cluster__CourierHead *head)
{
    const struct session_cluster *own = &s->shared->cluster;
    const uint64_t id = (uint64_t)head->asking_node << 32 | head->asking_worker;
    if (head->value == 0 || (head->asking_node == own->node_id && head->asking_worker == own->worker)) {
        peer_forget(s, id);
        return;
    }
    struct mqtt_peer *peer = map_get(&s->peers.interested, id);
    if (!peer) {
        peer = mem_alloc(sizeof(*peer));
        *peer = (struct mqtt_peer){.node_id = head->asking_node, .worker = head->asking_worker};
        map_put(&s->peers.interested, id, peer);
    }
    peer->interests = head->value;
    peer->expires_ns = after_ms(s, INTEREST_LIFETIME_MS);
}

static bool must_wait(struct mqtt_service *s, const struct visit *v)
{
    if (v->head.kind != CLUSTER__COURIER_KIND__MQTT_CLAIM) {
        return metastore_seen(s->metastore, s->shared->cluster.worker) < v->head.index;
    }
    for (struct mqtt_client *c = map_get_bytes(&s->clients, mqtt_key_span(&v->key)); c; c = c->same_key) {
        if (c->is_closed && !c->is_claiming) {
            return true;
        }
    }
    return false;
}

static void pass_on(struct mqtt_service *s, struct visit *v)
{
    const struct session_cluster *own = &s->shared->cluster;
    if (own->worker + 1 < own->workers) {
        send_to(s, own->node_id, own->worker + 1, &v->head, &v->key);
    } else if (v->head.token != 0) {
        v->head.kind = CLUSTER__COURIER_KIND__MQTT_ANSWER;
        send_to(s, v->head.asking_node, v->head.asking_worker, &v->head, NULL);
    }
    list_remove(&v->link);
    free(v);
}

// Interests keep their order on the way through the workers, or an old set could replace a newer one.
static void pass_on_ready(struct mqtt_service *s)
{
    bool is_interest_held = false;
    const uint64_t now = mqtt_now_ns(s);
    list_each(item, &s->peers.held)
    {
        struct visit *v = list_entry(item, struct visit, link);
        const bool is_interest = v->head.kind == CLUSTER__COURIER_KIND__MQTT_INTEREST;
        if (now >= v->deadline_ns || !((is_interest && is_interest_held) || must_wait(s, v))) {
            pass_on(s, v);
        } else {
            is_interest_held |= is_interest;
        }
    }
}

static void be_visited(struct mqtt_service *s, const Cluster__CourierHead *head, struct span payload)
{
    struct visit *v = mem_alloc(sizeof(*v));
    *v = (struct visit){.head = *head, .deadline_ns = after_ms(s, ROUND_TIMEOUT_MS)};
    v->head.key = v->head.vhost = v->head.routing_key = (ProtobufCBinaryData){0};
    list_add_tail(&s->peers.held, &v->link);
    if (head->kind == CLUSTER__COURIER_KIND__MQTT_INTEREST) {
        note_interests(s, head);
    } else if (head->kind == CLUSTER__COURIER_KIND__MQTT_HELLO && s->peers.announce_at_ns != UINT64_MAX) {
        s->peers.announce_at_ns = 0;
    } else if (head->kind == CLUSTER__COURIER_KIND__MQTT_CLAIM && payload.len == sizeof(v->key)) {
        memcpy(&v->key, payload.ptr, payload.len);
        take_over(s, v);
    }
}

void mqtt_peers_receive(void *service, uint32_t node, const Cluster__CourierHead *head, struct span payload)
{
    (void)node;
    struct mqtt_service *s = service;
    if (head->kind == CLUSTER__COURIER_KIND__MQTT_MESSAGES) {
        mqtt_direct_receive(s, payload);
    } else if (head->kind == CLUSTER__COURIER_KIND__MQTT_ANSWER) {
        struct round *round = map_get(&s->peers.rounds, head->token);
        if (round && --round->unanswered == 0) {
            round_end(s, round);
        }
    } else if (head->kind <= CLUSTER__COURIER_KIND__MQTT_HELLO) {
        be_visited(s, head, payload);
    }
}

// ---- the turn ----

void mqtt_peer_flush(struct mqtt_service *s, struct mqtt_peer *peer)
{
    Cluster__CourierHead head = CLUSTER__COURIER_HEAD__INIT;
    head.kind = CLUSTER__COURIER_KIND__MQTT_MESSAGES;
    if (peer->messages_count > 0 &&
        !session_relay_send(s->sessions, peer->node_id, peer->worker, &head, &peer->messages)) {
        s->counters[MQTT_COUNT_DROPPED] += peer->messages_count;
    }
    peer->messages_count = 0;
}

void mqtt_peers_turn(struct mqtt_service *s)
{
    struct mqtt_peers *p = &s->peers;
    if (!p->has_greeted && s->store.is_loaded && s->shared->cluster.worker == 0) {
        p->has_greeted = true;
        broadcast(s, CLUSTER__COURIER_KIND__MQTT_HELLO, 0, NULL);
    }
    if (map_count(&p->interested) == 0 && mqtt_peers_next(s) == UINT64_MAX) {
        return;
    }
    const uint64_t now = mqtt_now_ns(s);
    uint32_t pos = 0;
    uint64_t id;
    for (struct mqtt_peer *peer; (peer = map_next(&p->interested, &pos, &id, NULL));) {
        if (now >= peer->expires_ns || queue_node_is_down(s->shared->queues, peer->node_id)) {
            peer_forget(s, id);
        } else {
            mqtt_peer_flush(s, peer);
        }
    }
    pass_on_ready(s);
    while (!list_is_empty(&p->by_age) && list_entry(p->by_age.next, struct round, link)->deadline_ns <= now) {
        round_end(s, list_entry(p->by_age.next, struct round, link));
    }
    if (now >= p->announce_at_ns) {
        announce(s, NULL);
    }
}

uint64_t mqtt_peers_next(const struct mqtt_service *s)
{
    const struct mqtt_peers *p = &s->peers;
    uint64_t next = p->announce_at_ns;
    if (!list_is_empty(&p->by_age)) {
        const uint64_t at = list_entry(p->by_age.next, struct round, link)->deadline_ns;
        next = at < next ? at : next;
    }
    if (!list_is_empty(&p->held)) {
        const uint64_t at = list_entry(p->held.next, struct visit, link)->deadline_ns;
        next = at < next ? at : next;
    }
    return next;
}

struct ranking {
    struct mqtt_service *service;
    bool is_first;
};

static void compare_node(void *ctx, const struct broker_node *n)
{
    struct ranking *r = ctx;
    const struct session_service_config *shared = r->service->shared;
    r->is_first &= n->node_id >= shared->cluster.node_id || queue_node_is_down(shared->queues, n->node_id);
}

bool mqtt_is_first_live_node(struct mqtt_service *s)
{
    struct ranking r = {s, true};
    broker_node_each(s->shared->broker, compare_node, &r);
    return r.is_first;
}
