// SPDX-License-Identifier: Apache-2.0
// A packet for this node is posted to its worker. The carrier takes one for another node on the session lane.
#include "node/base/block.h"
#include "node/base/limits.h"
#include "node/base/retry.h"
#include "node/broker/nodes.h"
#include "node/session/absent_node.h"
#include "node/session/reply.h"
#include "node/session/service.h"
#include "proto/pb_span.h"
#include <stdlib.h>

enum { WAITING_BYTES = 64 << 20 };  // Further packets are dropped while so much waits at one stage.
static const uint64_t UNREACHABLE_NS = 5000000000;  // A packet waits so long for a link to its node.

struct packet {
    struct carrier_packet carried;
    struct session_service *to;
    uint32_t from_node, to_worker;
    size_t size;  // What it counts for in WAITING_BYTES.
    struct buf memory;
    struct span payload;        // In `memory`.
    Cluster__CourierHead head;  // Its strings are in `names`.
    uint8_t names[];
};

// Takes the memory, in which the payload lies.
static struct packet *packet_create(const Cluster__CourierHead *head, struct buf *memory, struct span payload)
{
    const size_t names_bytes = head->key.len + head->vhost.len + head->routing_key.len;
    struct packet *p = mem_alloc(sizeof(*p) + names_bytes);
    *p = (struct packet){
        .size = names_bytes + payload.len, .memory = *memory, .payload = payload, .head = *head};
    *memory = (struct buf){0};
    p->head.base = (ProtobufCMessage)PROTOBUF_C_MESSAGE_INIT(&cluster__courier_head__descriptor);
    struct buf names = {.ptr = p->names, .cap = names_bytes};
    ProtobufCBinaryData *const fields[] = {&p->head.key, &p->head.vhost, &p->head.routing_key};
    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++) {
        const size_t at = names.len;
        buf_span_bytes(&names, pb_span(*fields[i]));
        fields[i]->data = p->names + at;
    }
    return p;
}

// A flood of MQTT messages leaves room for replies, reports and the other packets of MQTT.
static size_t waiting_bytes_max(const struct packet *p)
{
    return p->head.kind == CLUSTER__COURIER_KIND__MQTT_MESSAGES ? WAITING_BYTES / 2 : WAITING_BYTES;
}

static void packet_free(struct packet *p)
{
    buf_deinit(&p->memory);
    free(p);
}

// ---- on this node -------------------------------------------------------------------------------

static void arrive(void *arg)
{
    struct packet *p = arg;
    if (p->head.kind == CLUSTER__COURIER_KIND__QUOTAS) {
        quotas_receive(p->to, p->from_node, &p->head, p->payload);
    } else if (p->head.kind == CLUSTER__COURIER_KIND__NODE_STOPPING) {
        absent_node_receive(p->to, &p->head);
    } else if (p->head.kind == CLUSTER__COURIER_KIND__QUOTA_USE) {
        const struct quota_source *source = &p->to->admissions.source;
        if (source->received) {
            source->received(source->ctx, p->from_node, p->head.incarnation, p->head.report, p->payload);
        }
    } else if (p->head.kind >= CLUSTER__COURIER_KIND__MQTT_MESSAGES) {
        if (p->to->relay.received) {
            p->to->relay.received(p->to->relay.ctx, p->from_node, &p->head, p->payload);
        }
    } else {
        // In a block, a large reply can stay where it is until the socket has taken it.
        struct block *block = p->payload.len >= BLOCK_BYTES_MIN ? block_adopt(&p->memory) : NULL;
        replies_receive(p->to, p->from_node, &p->head, p->payload);
        block_release(block);
    }
    atomic_fetch_sub_explicit(&p->to->courier.shared_posted_bytes, p->size, memory_order_relaxed);
    packet_free(p);
}

// Takes the packet.
static bool post(struct session_service *s, uint32_t from_node, uint32_t worker, struct packet *p)
{
    const struct session_cluster *cluster = &s->config.cluster;
    struct session_service *to = worker < cluster->workers ? cluster->peer(cluster->ctx, worker) : NULL;
    if (!to ||
        atomic_load_explicit(&to->courier.shared_posted_bytes, memory_order_relaxed) > waiting_bytes_max(p)) {
        packet_free(p);
        return false;
    }
    p->to = to;
    p->from_node = from_node;
    atomic_fetch_add_explicit(&to->courier.shared_posted_bytes, p->size, memory_order_relaxed);
    cluster->post(cluster->ctx, worker, arrive, p);
    return true;
}

// ---- to other nodes -----------------------------------------------------------------------------

// Packets that have left do not count, although they are released only in the next turn.
static bool is_outbox_full(const struct courier *c, size_t bytes_max)
{
    size_t bytes = c->outbox_bytes;
    for (const struct list *l = c->carrier.sent.next; bytes > bytes_max && l != &c->carrier.sent;
         l = l->next) {
        bytes -= list_entry(l, struct packet, carried.link)->size;
    }
    return bytes > bytes_max;
}

bool courier_send(struct session_service *s, uint32_t node, uint32_t worker, const Cluster__CourierHead *head,
                  struct buf *payload)
{
    struct courier *c = &s->courier;
    struct packet *p = packet_create(head, payload, buf_span(payload));
    if (node == s->config.cluster.node_id) {
        return post(s, node, worker, p);
    }
    if (is_outbox_full(c, waiting_bytes_max(p)) || !broker_node_by_id(s->config.broker, node)) {
        packet_free(p);
        return false;
    }
    p->to_worker = worker;
    p->carried.bytes = p->payload.len;
    p->carried.expires_ns = clock_mono_ns(s->config.clock) + UNREACHABLE_NS;
    carrier_send(carrier_link(&c->carrier, node), &p->carried);
    c->outbox_bytes += p->size;
    c->has_new = true;
    return true;
}

static struct session_service *service_of(struct carrier *c)
{
    return container_of(c, struct session_service, courier.carrier);
}

void courier_turn(struct session_service *s, uint64_t now_ns)
{
    struct courier *c = &s->courier;
    c->has_new = false;
    carrier_recycle(&c->carrier);
    carrier_flush(&c->carrier, now_ns);
}

uint64_t courier_next(const struct session_service *s)
{
    const struct carrier *c = &s->courier.carrier;
    if (!list_is_empty(&c->sent)) {
        return clock_mono_ns(s->config.clock) + retry_longest_ns(RETRY_POLL);
    }
    return carrier_has_unsent(c) ? clock_mono_ns(s->config.clock) + retry_longest_ns(RETRY_SOON) : UINT64_MAX;
}

static int describe(const struct carrier_packet *carried, struct carrier_envelope *e, struct iovec *ranges)
{
    const struct packet *p = container_of(carried, struct packet, carried);
    e->courier = p->head;
    e->frame.courier = &e->courier;
    e->frame.worker = p->to_worker;
    ranges[0] = (struct iovec){.iov_base = (void *)p->payload.ptr, .iov_len = p->payload.len};
    return 1;
}

static void release(struct carrier *c, struct carrier_packet *carried)
{
    struct packet *p = container_of(carried, struct packet, carried);
    service_of(c)->courier.outbox_bytes -= p->size;
    packet_free(p);
}

// ---- from other nodes ---------------------------------------------------------------------------

static bool receive(struct carrier *c, const struct carrier_arrival *a)
{
    const Cluster__CourierHead *h = a->envelope->courier;
    if (!h || h->key.len > REPLY_KEY_BYTES || h->vhost.len > UINT8_MAX || h->routing_key.len > UINT8_MAX ||
        h->properties_bytes > a->payload.len) {
        return false;
    }
    post(service_of(c), a->node, a->envelope->worker, packet_create(h, a->memory, a->payload));
    return true;
}

static const struct carrier_service COURIER = {
    .lane = LANE_SESSION,
    .type = FRAME_COURIER,
    .part_bytes = 128 << 10,
    .arriving_bytes_max = LIMIT_MESSAGE_BYTES_MAX + (16 << 20),
    .keeps_payloads = true,
    .describe = describe,
    .release = release,
    .receive = receive,
};

void courier_init(struct session_service *s)
{
    carrier_init(&s->courier.carrier, &COURIER, s->config.cluster.net, s->budget, s->config.cluster.worker);
}

void session_service_receive(struct session_service *s, uint32_t node, const struct frame *f)
{
    carrier_receive(&s->courier.carrier, node, f);
}

void session_service_lane_reset(struct session_service *s, uint32_t node)
{
    carrier_reset(&s->courier.carrier, node, clock_mono_ns(s->config.clock));
    absent_node_note_connection(s, node);
}

void session_service_node_gone(struct session_service *s, uint32_t node)
{
    carrier_node_gone(&s->courier.carrier, node);
    absent_node_note_end(s, node);
}
