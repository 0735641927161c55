// SPDX-License-Identifier: Apache-2.0
// The links of the stream world. As with TCP, frames arrive in order until a connection breaks, and only the
// sender is told when there is a new one. The failure detector's verdicts follow the truth with a delay.
#include "tests/sim/sim_stream.h"
#include <stdlib.h>

struct parcel {
    uint32_t from, to;
    uint8_t worker;
    uint64_t generation, incarnation;  // Of the link, and of the receiving node.
    size_t envelope_len, len;
    uint16_t type;
    uint8_t bytes[];
};

// Changes one byte, mostly of the envelope, and mostly to a value that is nearly right.
static void garble(struct world *w, struct parcel *p)
{
    const size_t within = world_chance(w, 4) ? p->len : p->envelope_len;
    if (within > 0) {
        uint8_t *byte = &p->bytes[rng_below(&w->rng, within)];
        *byte = (uint8_t)(world_chance(w, 3) ? rng_below(&w->rng, 256) : *byte + rng_below(&w->rng, 7) - 3);
    }
}

static void on_arrival(struct world *w, void *arg, uint64_t value, bool is_dropped)
{
    (void)value;
    struct parcel *p = arg;
    struct world_node *from = &w->nodes[p->from], *to = &w->nodes[p->to];
    struct world_link *link = &from->links[p->to];
    const bool is_current = !is_dropped && link->generation == p->generation;
    // What a node had sent before it crashed may still arrive.
    if (is_current && to->is_up && to->incarnation == p->incarnation && !w->is_cut[p->from][p->to]) {
        if (w->is_garbled && !w->is_calm && world_chance(w, 20)) {
            garble(w, p);
        }
        struct world_worker *worker = &to->workers[p->worker % to->workers_count];
        const struct frame f = {.type = p->type,
                                .worker = p->worker,
                                .envelope = span_of(p->bytes, p->envelope_len),
                                .raw = span_of(p->bytes + p->envelope_len, p->len - p->envelope_len)};
        stream_service_frame(worker->service, p->from, &f);
        world_wake(worker);
    }
    if (is_current) {
        const bool was_full = link->queued >= w->link_bytes;
        link->queued -= p->len;
        for (uint32_t i = 0; was_full && from->is_up && i < from->workers_count; i++) {
            stream_service_lane_writable(from->workers[i].service);
            world_wake(&from->workers[i]);
        }
    }
    free(p);
}

static enum rc send_frame(struct net *net, uint32_t node, enum net_lane lane, enum frame_type type,
                          struct span envelope, const struct iovec *raw, int raw_count, bool raw_crc)
{
    (void)lane, (void)raw_crc;
    const struct world_worker *worker = container_of(net, struct world_worker, net);
    struct world *w = worker->node->world;
    struct world_link *link = &worker->node->links[node];
    if (!link->is_connected) {
        return RC_NOT_CONNECTED;
    }
    if (link->queued >= w->link_bytes) {
        return RC_FULL;
    }
    size_t len = envelope.len;
    for (int i = 0; i < raw_count; i++) {
        len += raw[i].iov_len;
    }
    struct parcel *p = mem_alloc(sizeof(*p) + len);
    *p = (struct parcel){
        worker->node->id, node, (uint8_t)worker->number, link->generation, w->nodes[node].incarnation,
        envelope.len,     len,  (uint16_t)type};
    struct buf bytes = {.ptr = p->bytes, .cap = len};
    buf_span_bytes(&bytes, envelope);
    for (int i = 0; i < raw_count; i++) {
        buf_bytes(&bytes, raw[i].iov_base, raw[i].iov_len);
    }
    const bool is_slow = !w->is_calm && world_chance(w, 500);
    const uint64_t at = w->now + world_range(w, 1, is_slow ? 500 * SIM_MS : w->net_delay);
    link->arrives_at = at > link->arrives_at ? at : link->arrives_at;
    link->queued += len;
    w->counters.frames++;
    world_after(w, link->arrives_at - w->now, NULL, on_arrival, p, 0);
    return RC_OK;
}

// One node is always sent the layout of 0.2.0, so that both layouts meet every kind of fault.
static uint32_t level_of(struct net *net, uint32_t node)
{
    (void)net;
    return node == 2 ? NET_LEVEL_WORKER_LINKS : NET_LEVEL_OWN;
}

void world_net_init(struct world_worker *worker)
{
    worker->net = (struct net){.send = send_frame, .level = level_of};
}

static bool can_talk(const struct world *w, uint32_t a, uint32_t b)
{
    return a != b && w->nodes[a].is_up && w->nodes[b].is_up && !w->is_cut[a][b];
}

static void on_connect(struct world *w, void *arg, uint64_t to, bool is_dropped)
{
    struct world_node *n = arg;
    struct world_link *link = &n->links[to];
    if (is_dropped || link->is_connected || !can_talk(w, n->id, (uint32_t)to)) {
        return;
    }
    *link = (struct world_link){.is_connected = true, .generation = link->generation + 1};
    for (uint32_t i = 0; i < n->workers_count; i++) {
        stream_service_lane_reset(n->workers[i].service, (uint32_t)to);
        world_wake(&n->workers[i]);
    }
}

static void on_verdict(struct world *w, void *arg, uint64_t of, bool is_dropped)
{
    struct world_node *n = arg;
    if (is_dropped || n->sees[of] == can_talk(w, n->id, (uint32_t)of)) {
        return;
    }
    n->sees[of] = !n->sees[of];
    for (uint32_t i = 0; i < n->workers_count; i++) {
        stream_service_node_state(n->workers[i].service, (uint32_t)of, n->sees[of]);
        world_wake(&n->workers[i]);
    }
}

void world_link_break(struct world_node *from, uint32_t to)
{
    from->links[to].is_connected = false;
    from->links[to].generation++;
    world_after(from->world, world_range(from->world, 1, 50 * SIM_MS), from, on_connect, from, to);
}

void world_links_changed(struct world *w)
{
    for (uint32_t a = 1; a <= w->nodes_count; a++) {
        struct world_node *n = &w->nodes[a];
        for (uint32_t b = 1; n->is_up && b <= w->nodes_count; b++) {
            const bool is_open = can_talk(w, a, b);
            if (is_open != n->links[b].is_connected) {
                world_link_break(n, b);
            }
            if (is_open != n->sees[b]) {
                const uint64_t most = w->is_cut[a][b] && world_chance(w, 2) ? SIM_S : 30 * SIM_MS;
                world_after(w, world_range(w, 1, most), n, on_verdict, n, b);
            }
        }
    }
}
