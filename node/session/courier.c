// SPDX-License-Identifier: Apache-2.0
// A packet for this node is posted to its worker. One for another node is cut into FRAME_COURIER frames on
// the session lane, whose envelope is: target worker (u8), packet size (u32), offset (u32), bytes.
//
// A reset link loses frames. The receiver then sees an offset that does not follow, and drops that packet.
#include "consensus/host/net.h"
#include "node/base/limits.h"
#include "node/base/reader.h"
#include "node/broker/nodes.h"
#include "node/session/service.h"
#include <stdlib.h>

enum {
    PART_BYTES = 128 << 10,
    LANE_BYTES = 1 << 20,      // Nothing is sent while the lane holds more, which leaves room for the queues.
    WAITING_BYTES = 64 << 20,  // Further packets are dropped while so much waits at one stage.
    PACKET_BYTES_MAX = LIMIT_MESSAGE_BYTES_MAX + (16 << 20),
};
static const uint64_t UNREACHABLE_NS = 5000000000;  // A packet waits so long for a link to its node.

struct packet {
    struct list link;  // outbox.packets
    struct session_service *to;
    uint32_t from_node, to_worker;
    uint64_t queued_at;
    size_t sent;
    struct buf bytes;
};

struct outbox {
    struct list packets;
};

static struct packet *packet_adopt(struct buf *bytes)
{
    struct packet *p = mem_zalloc(sizeof(*p));
    list_init(&p->link);
    p->bytes = *bytes;
    *bytes = (struct buf){0};
    return p;
}

static void packet_free(struct packet *p)
{
    list_remove(&p->link);
    buf_deinit(&p->bytes);
    free(p);
}

void courier_init(struct courier *c)
{
    map_init_u64(&c->outboxes);
    map_init_u64(&c->partials);
}

void courier_deinit(struct courier *c)
{
    uint32_t pos = 0;
    for (struct outbox *o; (o = map_next(&c->outboxes, &pos, NULL, NULL));) {
        for (struct list *item; (item = list_pop(&o->packets));) {
            packet_free(list_entry(item, struct packet, link));
        }
        free(o);
    }
    pos = 0;
    for (struct buf *b; (b = map_next(&c->partials, &pos, NULL, NULL));) {
        buf_deinit(b);
        free(b);
    }
    map_deinit(&c->outboxes);
    map_deinit(&c->partials);
    buf_deinit(&c->frame);
}

// ---- on this node -------------------------------------------------------------------------------

static void arrive(void *arg)
{
    struct packet *p = arg;
    struct reader r = reader_of(buf_span(&p->bytes));
    const enum packet_kind kind = reader_u8(&r);
    if (kind == PACKET_QUOTAS) {
        quotas_receive(p->to, p->from_node, &r);
    } else {
        replies_receive(p->to, p->from_node, kind, &r);
    }
    atomic_fetch_sub_explicit(&p->to->courier.shared_posted_bytes, p->bytes.len, memory_order_relaxed);
    packet_free(p);
}

static bool post(struct session_service *s, uint32_t from_node, uint32_t worker, struct buf *bytes)
{
    const struct session_cluster *cluster = &s->config.cluster;
    struct session_service *to = worker < cluster->workers ? cluster->peer(cluster->ctx, worker) : NULL;
    if (!to || atomic_load_explicit(&to->courier.shared_posted_bytes, memory_order_relaxed) > WAITING_BYTES) {
        buf_deinit(bytes);
        return false;
    }
    struct packet *p = packet_adopt(bytes);
    p->to = to;
    p->from_node = from_node;
    atomic_fetch_add_explicit(&to->courier.shared_posted_bytes, p->bytes.len, memory_order_relaxed);
    cluster->post(cluster->ctx, worker, arrive, p);
    return true;
}

// ---- to other nodes -----------------------------------------------------------------------------

bool courier_send(struct session_service *s, uint32_t node, uint32_t worker, struct buf *packet)
{
    struct courier *c = &s->courier;
    if (node == s->config.cluster.node_id) {
        return post(s, node, worker, packet);
    }
    if (c->outbox_bytes > WAITING_BYTES || !broker_node_by_id(s->config.broker, node) ||
        !session_service_has_level(s, CLUSTER_LEVEL_THIRD)) {
        buf_deinit(packet);
        return false;
    }
    struct outbox *o = map_get(&c->outboxes, node);
    if (!o) {
        o = mem_alloc(sizeof(*o));
        list_init(&o->packets);
        map_put(&c->outboxes, node, o);
    }
    struct packet *p = packet_adopt(packet);
    p->to_worker = worker;
    p->queued_at = clock_mono_ns(s->config.clock);
    c->outbox_bytes += p->bytes.len;
    c->has_new = true;
    list_add_tail(&o->packets, &p->link);
    return true;
}

// Returns RC_OK once the whole packet has been sent.
static enum rc send_parts(struct session_service *s, uint32_t node, struct packet *p)
{
    struct net *net = s->config.cluster.net;
    struct buf *frame = &s->courier.frame;
    while (p->sent < p->bytes.len) {
        if (net->is_connected(net, node, LANE_SESSION) && net->queued(net, node, LANE_SESSION) > LANE_BYTES) {
            return RC_FULL;
        }
        const size_t len = p->bytes.len - p->sent < PART_BYTES ? p->bytes.len - p->sent : PART_BYTES;
        frame->len = 0;
        buf_u8(frame, (uint8_t)p->to_worker);
        buf_u32(frame, (uint32_t)p->bytes.len);
        buf_u32(frame, (uint32_t)p->sent);
        buf_bytes(frame, p->bytes.ptr + p->sent, len);
        TRY(net->send(net, node, LANE_SESSION, FRAME_COURIER, buf_span(frame), NULL, 0, false));
        p->sent += len;
    }
    return RC_OK;
}

static void send_outbox(struct session_service *s, uint32_t node, struct outbox *o)
{
    list_each(item, &o->packets)
    {
        struct packet *p = list_entry(item, struct packet, link);
        const enum rc rc = send_parts(s, node, p);
        if (rc == RC_FULL) {
            return;
        }
        if (rc != RC_OK && clock_mono_ns(s->config.clock) - p->queued_at < UNREACHABLE_NS) {
            p->sent = 0;
            return;
        }
        s->courier.outbox_bytes -= p->bytes.len;
        packet_free(p);
    }
}

void courier_turn(struct session_service *s)
{
    uint32_t pos = 0;
    uint64_t node;
    s->courier.has_new = false;
    for (struct outbox *o; (o = map_next(&s->courier.outboxes, &pos, &node, NULL));) {
        send_outbox(s, (uint32_t)node, o);
        if (list_is_empty(&o->packets)) {
            free(map_remove(&s->courier.outboxes, node));
        }
    }
}

// ---- from other nodes ---------------------------------------------------------------------------

void session_service_receive(struct session_service *s, uint32_t node, const struct frame *f)
{
    const uint64_t sender = (uint64_t)node << 8 | f->worker;
    struct buf *partial = map_get(&s->courier.partials, sender);
    if (!partial) {
        partial = mem_zalloc(sizeof(*partial));
        map_put(&s->courier.partials, sender, partial);
    }
    struct reader r = reader_of(f->envelope);
    const uint8_t worker = reader_u8(&r);
    const uint32_t size = reader_u32(&r), offset = reader_u32(&r);
    const struct span part = reader_span(&r, reader_left(&r));
    if (offset == 0) {
        partial->len = 0;
    }
    if (r.is_bad || offset != partial->len || size > PACKET_BYTES_MAX || offset + part.len > size) {
        buf_deinit(partial);
        return;
    }
    buf_span_bytes(partial, part);
    if (partial->len == size) {
        post(s, node, worker, partial);
    }
}
