// SPDX-License-Identifier: Apache-2.0
// Lanes (queue_lane.h), the way in: the batches and runs that the carrier brings from other nodes become items.
#include "node/base/mem.h"
#include "node/queue/wire/queue_parts.h"
#include <stdlib.h>

// Whole items at the front of `bytes` are received; returns how much they take.
static size_t receive_whole(struct queue_lanes *l, struct queue_service *q, struct span bytes, enum rc *rc)
{
    struct reader r = reader_of(bytes);
    struct queue_item item;
    while ((*rc = queue_item_next(&r, &item)) == RC_OK) {
    }
    if (r.pos > 0) {
        l->receive(q, span_of(bytes.ptr, r.pos));
    }
    return r.pos;
}

struct renewed {  // To another worker.
    struct queue_service *to;
    uint32_t node;
};

static void renewed_open(void *arg)
{
    struct renewed *r = arg;
    r->to->lanes.renewed(r->to, r->node);
    free(r);
}

// One worker is told; what it means is for all.
static void receive_new(struct queue_lanes *l, struct queue_service *q, uint32_t from)
{
    if (!l->renewed) {
        return;
    }
    l->renewed(q, from);
    for (uint32_t worker = 0; l->peer && worker < FRAME_WORKERS_MAX; worker++) {
        struct queue_service *to = worker == l->worker ? NULL : l->peer(l->post_ctx, worker);
        if (to) {
            struct renewed *r = mem_alloc(sizeof(*r));
            *r = (struct renewed){.to = to, .node = from};
            l->post(l->post_ctx, worker, renewed_open, r);
        }
    }
}

bool queue_lanes_on_packet(struct carrier *c, const struct carrier_arrival *a)
{
    struct queue_lanes *l = container_of(c, struct queue_lanes, carrier);
    if (a->type == FRAME_SESSION_NEW) {
        receive_new(l, l->receiver, a->node);
        return true;
    }
    enum rc rc;
    return a->type == FRAME_SESSION_FIRST && receive_whole(l, l->receiver, a->payload, &rc) == a->payload.len;
}

// Reads the head of the first item, if that much is there.
static bool peek_item(struct span bytes, struct queue_item_wire *w)
{
    if (bytes.len < sizeof(*w)) {
        return false;
    }
    memcpy(w, bytes.ptr, sizeof(*w));
    return true;
}

bool queue_lanes_on_run(struct carrier *c, struct assembly *run)
{
    struct queue_lanes *l = container_of(c, struct queue_lanes, carrier);
    const struct span all = assembly_span(run);
    struct queue_item_wire w;
    if (!peek_item(all, &w) || all.len < w.len) {
        return true;
    }
    enum rc rc;
    if (all.len >= BLOCK_BYTES_MIN) {
        // Whoever wants a large body from here on keeps this memory, or moves it into its own.
        struct block *b = assembly_take_block(run);
        b->is_disposable = true;
        b->has_room = all.len == w.len;  // Its own head is in front of it, and nothing behind.
        const size_t used = receive_whole(l, l->receiver, all, &rc);
        buf_bytes(&run->bytes, all.ptr + used, all.len - used);
        block_release(b);
    } else {
        assembly_consume(run, receive_whole(l, l->receiver, all, &rc));
    }
    return rc != RC_MALFORMED;
}

void queue_lanes_frame(struct queue_lanes *l, struct queue_service *q, uint32_t from_node, const struct frame *f)
{
    l->receiver = q;
    l->sender = from_node;
    carrier_receive(&l->carrier, from_node, f);
    l->receiver = NULL;
    l->sender = 0;
}

static bool is_for_client(const void *ctx, struct span bytes)
{
    const struct queue_item_wire *wanted = ctx;
    struct queue_item_wire w;
    return peek_item(bytes, &w) && w.type > QUEUE_ITEM_UP_LAST && w.group == wanted->group &&
           w.counter == wanted->counter && w.node == wanted->node;
}

bool queue_lanes_receives(struct queue_lanes *l, uint64_t group, struct queue_session_id session)
{
    const struct queue_item_wire wanted = {.group = group, .counter = session.counter, .node = session.node};
    return carrier_run_has_grown(&l->carrier, is_for_client, &wanted);
}
