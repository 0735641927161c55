// SPDX-License-Identifier: Apache-2.0
// Takes packets to their worker. Within a node they are passed by reference, and the carrier takes them to
// other nodes on the bulk lane.
#include "node/queue/stream/stream_parts.h"
#include <stdlib.h>

// While more than this waits for a node's replicas, they are sent no further chunks. Publishers and readers
// have windows of their own, and do not count.
enum { LINK_FULL_BYTES = 4 << 20 };

// ---- packets ----

struct stream_packet *packet_create(const struct stream_head_wire *head, const struct chunk_slice *slices,
                                    uint32_t count)
{
    assert(count <= PACKET_SLICES_MAX);
    struct stream_packet *p = mem_alloc(sizeof(*p) + count * sizeof(p->slices[0]));
    *p = (struct stream_packet){.head = *head, .slices_count = count};
    list_init(&p->link);
    for (uint32_t i = 0; i < count; i++) {
        p->slices[i] = (struct chunk_slice){.buf = chunk_buf_hold(slices[i].buf), .bytes = slices[i].bytes};
        p->bytes += slices[i].bytes.len;
    }
    return p;
}

// Takes `buf`.
static struct stream_packet *packet_of_buf(const struct stream_head_wire *head, struct chunk_buf *buf)
{
    const struct chunk_slice slice = chunk_slice_of(buf);
    struct stream_packet *p = packet_create(head, &slice, 1);
    chunk_buf_release(buf);
    return p;
}

struct stream_packet *packet_of_bytes(const struct stream_head_wire *head, struct span payload)
{
    if (payload.len == 0) {
        return packet_create(head, NULL, 0);
    }
    struct chunk_buf *buf = chunk_buf_create(payload.len);
    memcpy(chunk_buf_extend(&buf, payload.len), payload.ptr, payload.len);
    return packet_of_buf(head, buf);
}

void packet_free(struct stream_packet *p)
{
    list_remove(&p->link);
    for (uint32_t i = 0; i < p->slices_count; i++) {
        chunk_buf_release(p->slices[i].buf);
    }
    free(p);
}

void packet_free_all(struct list *packets)
{
    list_each(item, packets)
    {
        packet_free(list_entry(item, struct stream_packet, link));
    }
}

struct stream_head_wire packet_reply_head(const struct stream_head_wire *request, enum stream_outcome outcome)
{
    return (struct stream_head_wire){
        .kind = request->kind == PACKET_PUBLISH ? PACKET_CONFIRM
                : request->kind == PACKET_READ  ? PACKET_DATA
                                                : PACKET_ANSWER,
        .outcome = (uint8_t)outcome,
        .stream = request->stream,
        .client = request->client,
        .sequence = request->sequence,
        .round = request->round,
    };
}

// ---- within the node ----

static void arrive(void *arg)
{
    struct stream_packet *p = arg;
    list_add_tail(&p->receiver->inbox, &p->link);
}

static void deliver(struct stream_service *s, struct stream_packet *p)
{
    const struct stream_service_config *c = &s->config;
    const uint32_t worker =
        p->head.to_worker == STREAM_OWNER ? c->worker_of(c->ctx, p->head.stream) : p->head.to_worker;
    p->receiver = worker == c->worker ? s : worker < c->workers ? c->peer(c->ctx, worker) : NULL;
    if (p->receiver == s) {
        arrive(p);
    } else if (p->receiver != NULL) {
        c->post(c->ctx, worker, arrive, p);
    } else {
        packet_free(p);
    }
}

// ---- to other nodes ----

void packet_send(struct stream_service *s, struct stream_address to, struct stream_packet *p)
{
    p->node = s->config.node_id;
    p->head.from_worker = (uint8_t)s->config.worker;
    p->head.to_worker = to.worker;
    if (to.node == s->config.node_id) {
        deliver(s, p);
        return;
    }
    p->carried = (struct carrier_packet){
        .bytes = p->bytes, .is_metered = p->head.kind == PACKET_APPEND || p->head.kind == PACKET_REFILLED};
    struct carrier_link *link = carrier_link(&s->carrier, to.node);
    if (p->head.kind == PACKET_MOVING) {
        carrier_send_ahead(link, &p->carried);
    } else {
        carrier_send_in_flow(link, &p->carried, p->head.stream);
    }
    s->has_output = true;
}

void packet_send_head(struct stream_service *s, struct stream_address to, const struct stream_head_wire *head)
{
    packet_send(s, to, packet_create(head, NULL, 0));
}

static struct stream_service *service_of(struct carrier *c)
{
    return container_of(c, struct stream_service, carrier);
}

static int describe(const struct carrier_packet *carried, struct carrier_envelope *e, struct iovec *ranges)
{
    const struct stream_packet *p = container_of(carried, struct stream_packet, carried);
    const struct stream_head_wire *h = &p->head;
    e->stream = (Cluster__StreamHead){
        .base = PROTOBUF_C_MESSAGE_INIT(&cluster__stream_head__descriptor),
        .kind = h->kind,
        .outcome = h->outcome,
        .flag = h->flag,
        .from_worker = h->from_worker,
        .to_worker = h->to_worker,
        .stream = h->stream,
        .client = h->client,
        .sequence = h->sequence,
        .epoch = h->epoch,
        .index = h->index,
        .index_epoch = h->index_epoch,
        .commit = h->commit,
        .last = h->last,
        .round = h->round,
        .value = h->value,
    };
    e->frame.stream = &e->stream;
    // A follower verifies the chunks' own checksums, so appends need no second one.
    e->needs_crc = p->bytes > 0 && h->kind != PACKET_APPEND;
    for (uint32_t i = 0; i < p->slices_count; i++) {
        ranges[i] = (struct iovec){(void *)p->slices[i].bytes.ptr, p->slices[i].bytes.len};
    }
    return (int)p->slices_count;
}

static void release(struct carrier *c, struct carrier_packet *carried)
{
    (void)c;
    packet_free(container_of(carried, struct stream_packet, carried));
}

static bool is_full(const struct carrier_link *link)
{
    return link->metered_bytes > LINK_FULL_BYTES;
}

void stream_links_flush(struct stream_service *s)
{
    struct carrier_link *moved = NULL;
    for (struct carrier_link *link = NULL; (link = carrier_next_link(&s->carrier, link)) != NULL;) {
        const bool was_full = is_full(link);
        const size_t unsent = link->packet_bytes;
        carrier_flush_link(link, 0);
        const bool has_moved = link->is_blocked && link->packet_bytes < unsent;
        if (has_moved && (moved == NULL || link->reported_ns < moved->reported_ns)) {
            moved = link;
        }
        if (was_full && !is_full(link)) {
            stream_unblock_replicas(s);
        }
    }
    s->has_output = false;
    if (moved != NULL) {
        stream_progress_link_moved(s, moved);
    }
}

bool stream_link_is_full(struct stream_service *s, uint32_t node)
{
    return is_full(carrier_link(&s->carrier, node));
}

size_t stream_link_burst(struct stream_service *s, uint32_t node)
{
    return net_burst_bytes(s->config.net, node, LANE_BULK);
}

bool stream_link_holds(const struct stream *st, uint32_t node, uint8_t kind)
{
    struct carrier_link *link = carrier_find_link(&st->service->carrier, node);
    if (link == NULL || !link->is_blocked) {
        return false;
    }
    list_each(item, &link->packets)
    {
        const struct stream_packet *p = list_entry(item, struct stream_packet, carried.link);
        if (p->head.stream == st->id && p->head.kind == kind) {
            return true;
        }
    }
    return false;
}

// A node to which nothing was ever sent is left alone. It may run a version without streams.
void stream_link_reset(struct stream_service *s, uint32_t node, bool is_new_connection)
{
    if (carrier_find_link(&s->carrier, node) == NULL) {
        return;
    }
    if (is_new_connection) {
        carrier_reset(&s->carrier, node, 0);
        stream_unblock_replicas(s);
    }
    packet_send_head(s, (struct stream_address){.node = node},
                     &(struct stream_head_wire){.kind = PACKET_LINK_RESET});
}

// ---- from other nodes ----

static bool decode_head(const Cluster__StreamHead *h, struct stream_head_wire *out)
{
    if (h == NULL || (h->kind | h->outcome | h->flag | h->to_worker) > UINT8_MAX ||
        h->from_worker >= FRAME_WORKERS_MAX) {
        return false;
    }
    *out = (struct stream_head_wire){
        .kind = (uint8_t)h->kind,
        .outcome = (uint8_t)h->outcome,
        .flag = (uint8_t)h->flag,
        .from_worker = (uint8_t)h->from_worker,
        .to_worker = (uint8_t)h->to_worker,
        .stream = h->stream,
        .client = h->client,
        .sequence = h->sequence,
        .epoch = h->epoch,
        .index = h->index,
        .index_epoch = h->index_epoch,
        .commit = h->commit,
        .last = h->last,
        .round = h->round,
        .value = h->value,
    };
    return true;
}

static bool receive(struct carrier *c, const struct carrier_arrival *a)
{
    struct stream_service *s = service_of(c);
    struct stream_head_wire head;
    if (!decode_head(a->envelope->stream, &head)) {
        return false;
    }
    struct chunk_buf *payload = chunk_buf_adopt(a->memory);
    const bool is_for_all = head.kind == PACKET_LINK_RESET;
    for (uint32_t worker = 0; worker < (is_for_all ? s->config.workers : 1); worker++) {
        struct stream_packet *p = packet_of_buf(&head, chunk_buf_hold(payload));
        p->node = a->node;
        p->head.to_worker = is_for_all ? (uint8_t)worker : head.to_worker;
        deliver(s, p);
    }
    chunk_buf_release(payload);
    return true;
}

static const struct carrier_service STREAMS = {
    .lane = LANE_BULK,
    .type = FRAME_STREAM,
    .part_bytes = 1 << 20,
    .arriving_bytes_max = CHUNK_BYTES_MAX,
    .keeps_payloads = true,
    .headroom = sizeof(struct chunk_buf),
    .describe = describe,
    .release = release,
    .receive = receive,
};

void stream_links_init(struct stream_service *s)
{
    carrier_init(&s->carrier, &STREAMS, s->config.net, s->config.budget, s->config.worker);
}

void stream_service_frame(struct stream_service *s, uint32_t node, const struct frame *f)
{
    carrier_receive(&s->carrier, node, f);
}
