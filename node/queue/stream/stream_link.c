// SPDX-License-Identifier: Apache-2.0
// Carries packets to their worker. Within a node they are passed by reference. To another node they wait in a
// queue per node and leave as frames on the bulk lane, a large one in several.
#include "node/base/reader.h"
#include "node/queue/stream/stream_parts.h"
#include <stdlib.h>

enum {
    FRAGMENT_BYTES = 1 << 20,
    LINK_FULL_BYTES = 4 << 20,  // Above this, leaders send no more chunks to the node.
};

struct envelope_wire {
    struct stream_head_wire head;
    uint32_t bytes, position;  // Of the whole payload, and of this frame's part in it.
};

struct stream_link {
    uint32_t node;
    struct list queue;
    size_t queued_bytes;
    struct chunk_buf *partial[FRAME_WORKERS_MAX];  // By sending worker: the payload that is arriving.
};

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

void packet_free(struct stream_service *s, struct stream_packet *p)
{
    list_remove(&p->link);
    for (uint32_t i = 0; i < p->slices_count; i++) {
        chunk_store_release(s->store, p->slices[i].buf);
    }
    free(p);
}

void packet_free_all(struct stream_service *s, struct list *packets)
{
    list_each(item, packets)
    {
        packet_free(s, list_entry(item, struct stream_packet, link));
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
        packet_free(s, p);
    }
}

// ---- to other nodes ----

static struct stream_link *link_of(struct stream_service *s, uint32_t node)
{
    struct stream_link *link = map_get(&s->links, node);
    if (link == NULL) {
        link = mem_zalloc(sizeof(*link));
        link->node = node;
        list_init(&link->queue);
        map_put(&s->links, node, link);
    }
    return link;
}

void packet_send(struct stream_service *s, struct stream_address to, struct stream_packet *p)
{
    p->node = s->config.node_id;
    p->head.from_worker = (uint8_t)s->config.worker;
    p->head.to_worker = to.worker;
    if (to.node == s->config.node_id) {
        deliver(s, p);
        return;
    }
    struct stream_link *link = link_of(s, to.node);
    list_add_tail(&link->queue, &p->link);
    link->queued_bytes += p->bytes;
    s->has_output = true;
}

void packet_send_head(struct stream_service *s, struct stream_address to, const struct stream_head_wire *head)
{
    packet_send(s, to, packet_create(head, NULL, 0));
}

static enum rc send_fragment(struct stream_service *s, struct stream_link *link, struct stream_packet *p)
{
    struct iovec iov[PACKET_SLICES_MAX];
    int count = 0;
    size_t skip = p->bytes_sent, room = FRAGMENT_BYTES;
    for (uint32_t i = 0; i < p->slices_count && room > 0; i++) {
        const struct span bytes = p->slices[i].bytes;
        if (skip >= bytes.len) {
            skip -= bytes.len;
            continue;
        }
        const size_t len = bytes.len - skip < room ? bytes.len - skip : room;
        iov[count++] = (struct iovec){.iov_base = (void *)(bytes.ptr + skip), .iov_len = len};
        room -= len;
        skip = 0;
    }
    const struct envelope_wire envelope = {p->head, (uint32_t)p->bytes, (uint32_t)p->bytes_sent};
    // A follower verifies the chunks' own checksums, so appends need no second one.
    const bool needs_crc = count > 0 && p->head.kind != PACKET_APPEND;
    TRY(s->config.net->send(s->config.net, link->node, LANE_BULK, FRAME_STREAM,
                            span_of(&envelope, sizeof(envelope)), iov, count, needs_crc));
    p->bytes_sent += FRAGMENT_BYTES - room;
    link->queued_bytes -= FRAGMENT_BYTES - room;
    return RC_OK;
}

// The net borrows the payloads until it is flushed, so the packets are freed only in the next turn.
static void drop_queue(struct stream_service *s, struct stream_link *link)
{
    list_splice(&s->sent, &link->queue);
    link->queued_bytes = 0;
}

static void link_flush(struct stream_service *s, struct stream_link *link)
{
    const bool was_full = link->queued_bytes > LINK_FULL_BYTES;
    while (!list_is_empty(&link->queue)) {
        struct stream_packet *p = list_entry(link->queue.next, struct stream_packet, link);
        const enum rc rc = send_fragment(s, link, p);
        if (rc == RC_FULL) {
            break;
        }
        if (rc != RC_OK) {
            drop_queue(s, link);
        } else if (p->bytes_sent == p->bytes) {
            list_remove(&p->link);
            list_add_tail(&s->sent, &p->link);
        }
    }
    if (was_full && link->queued_bytes <= LINK_FULL_BYTES) {
        stream_unblock_replicas(s);
    }
}

void stream_links_flush(struct stream_service *s)
{
    uint32_t pos = 0;
    for (struct stream_link *link; (link = map_next(&s->links, &pos, NULL, NULL)) != NULL;) {
        link_flush(s, link);
    }
    s->has_output = false;
}

bool stream_link_is_full(struct stream_service *s, uint32_t node)
{
    return link_of(s, node)->queued_bytes > LINK_FULL_BYTES;
}

// A node to which nothing was ever sent is left alone. It may run a version without streams.
void stream_link_reset(struct stream_service *s, uint32_t node, bool is_new_connection)
{
    struct stream_link *link = map_get(&s->links, node);
    if (link == NULL) {
        return;
    }
    if (is_new_connection) {
        drop_queue(s, link);
        stream_unblock_replicas(s);
    }
    packet_send_head(s, (struct stream_address){.node = node},
                     &(struct stream_head_wire){.kind = PACKET_LINK_RESET});
}

// ---- from other nodes ----

// Returns the payload once its last fragment is there.
static struct chunk_buf *reassemble(struct stream_link *link, const struct envelope_wire *envelope,
                                    struct span raw)
{
    struct chunk_buf **partial = &link->partial[envelope->head.from_worker];
    if (envelope->position == 0) {
        chunk_buf_release(*partial);
        *partial = chunk_buf_create(envelope->bytes);
    }
    struct chunk_buf *buf = *partial;
    if (buf == NULL || buf->len != envelope->position || raw.len > buf->cap - buf->len) {
        return NULL;
    }
    if (raw.len > 0) {
        memcpy(chunk_buf_extend(partial, raw.len), raw.ptr, raw.len);
    }
    if (buf->len < buf->cap) {
        return NULL;
    }
    *partial = NULL;
    return buf;
}

void stream_service_frame(struct stream_service *s, uint32_t node, const struct frame *f)
{
    struct envelope_wire envelope;
    if (f->envelope.len < sizeof(envelope)) {
        return;
    }
    memcpy(&envelope, f->envelope.ptr, sizeof(envelope));
    if (envelope.head.from_worker >= FRAME_WORKERS_MAX || envelope.bytes > CHUNK_BYTES_MAX) {
        return;
    }
    struct chunk_buf *payload = reassemble(link_of(s, node), &envelope, f->raw);
    if (payload == NULL) {
        return;
    }
    const bool is_for_all = envelope.head.kind == PACKET_LINK_RESET;
    for (uint32_t worker = 0; worker < (is_for_all ? s->config.workers : 1); worker++) {
        struct stream_packet *p = packet_of_buf(&envelope.head, chunk_buf_hold(payload));
        p->node = node;
        p->head.to_worker = is_for_all ? (uint8_t)worker : p->head.to_worker;
        deliver(s, p);
    }
    chunk_buf_release(payload);
}

void stream_links_destroy(struct stream_service *s)
{
    uint32_t pos = 0;
    for (struct stream_link *link; (link = map_next(&s->links, &pos, NULL, NULL)) != NULL;) {
        packet_free_all(s, &link->queue);
        for (uint32_t i = 0; i < FRAME_WORKERS_MAX; i++) {
            chunk_buf_release(link->partial[i]);
        }
        free(link);
    }
    map_deinit(&s->links);
    packet_free_all(s, &s->sent);
}
