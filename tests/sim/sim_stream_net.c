// SPDX-License-Identifier: Apache-2.0
// The links of the stream world. Each worker has its own connection to each node. As with TCP, its frames
// arrive in order until it breaks, and only the sender is told when there is a new one. The failure
// detector's verdicts follow the truth with a delay.
//
// The receiver may go on reading a broken connection, seconds late, until it reads from the one that replaces
// it. The frames of other workers overtake those meanwhile, even ones of the sender's next process.
#include "node/base/minmax.h"
#include "tests/sim/sim_stream.h"
#include <stdlib.h>

struct parcel {
    uint32_t from, to;
    uint8_t worker;
    bool is_late;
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
    struct world_link *link = &from->links[p->to][p->worker];
    const bool is_read = !is_dropped && p->generation >= link->oldest_read;
    const bool is_current = is_read && link->is_connected && p->generation == link->generation;
    if (is_read && !is_current && !p->is_late) {
        p->is_late = true;
        world_after(w, link->late_by, NULL, on_arrival, p, 0);
        return;
    }
    const bool can_arrive = to->is_up && to->incarnation == p->incarnation && !w->is_cut[p->from][p->to];
    if (is_read) {
        link->oldest_read = can_arrive ? p->generation : p->generation + 1;  // A connection leaves no gap.
    }
    if (is_read && can_arrive) {
        w->counters.late_frames += p->is_late;
        if (w->is_garbled && !w->is_calm && world_chance(w, 20)) {
            garble(w, p);
        }
        struct world_worker *worker = &to->workers[p->worker % to->workers_count];
        const struct frame f = {.type = p->type,
                                .worker = p->worker,
                                .envelope = span_of(p->bytes, p->envelope_len),
                                .raw = span_of(p->bytes + p->envelope_len, p->len - p->envelope_len)};
        w->running = to;
        stream_service_frame(worker->service, p->from, &f);
        world_wake(worker);
    }
    if (is_current) {
        const bool was_full = link->queued >= w->link_bytes;
        link->queued -= p->len;
        if (was_full) {
            stream_service_lane_writable(from->workers[p->worker].service);
            world_wake(&from->workers[p->worker]);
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
    struct world_link *link = &worker->node->links[node][worker->number];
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
    *p = (struct parcel){.from = worker->node->id,
                         .to = node,
                         .worker = (uint8_t)worker->number,
                         .generation = link->generation,
                         .incarnation = w->nodes[node].incarnation,
                         .envelope_len = envelope.len,
                         .len = len,
                         .type = (uint16_t)type};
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

void world_net_init(struct world_worker *worker)
{
    worker->net = (struct net){.send = send_frame};
}

static bool can_talk(const struct world *w, uint32_t a, uint32_t b)
{
    return a != b && w->nodes[a].is_up && w->nodes[b].is_up && !w->is_cut[a][b];
}

static void on_connect(struct world *w, void *arg, uint64_t to, bool is_dropped)
{
    struct world_worker *worker = arg;
    if (is_dropped) {
        return;
    }
    struct world_link *link = &worker->node->links[to][worker->number];
    if (link->is_connected || !can_talk(w, worker->node->id, (uint32_t)to)) {
        return;
    }
    link->is_connected = true;
    link->generation++;
    link->queued = 0;
    stream_service_lane_reset(worker->service, (uint32_t)to);
    world_wake(worker);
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

static void disconnect(struct world *w, struct world_link *link)
{
    if (!link->is_connected) {
        return;
    }
    link->is_connected = false;
    const bool is_still_read = !world_chance(w, 3);
    link->oldest_read = max_u64(link->oldest_read, is_still_read ? link->generation : link->generation + 1);
    link->late_by = w->is_calm ? 0 : world_range(w, 0, world_chance(w, 4) ? 2 * SIM_S : 100 * SIM_MS);
    // The next connection's frames either wait for the late ones, or cut them short.
    const bool has_frames = is_still_read && link->arrives_at > w->now;
    link->arrives_at = has_frames && world_chance(w, 2) ? link->arrives_at + link->late_by + 1 : 0;
}

void world_link_break(struct world_node *from, uint32_t worker, uint32_t to)
{
    struct world *w = from->world;
    disconnect(w, &from->links[to][worker]);
    world_after(w, world_range(w, 1, 50 * SIM_MS), from, on_connect, &from->workers[worker], to);
}

void world_links_end(struct world_node *n)
{
    struct world *w = n->world;
    for (uint32_t id = 1; id <= w->nodes_count; id++) {
        for (uint32_t i = 0; i < WORLD_WORKERS_MAX; i++) {
            disconnect(w, &n->links[id][i]);
            disconnect(w, &w->nodes[id].links[n->id][i]);
        }
    }
}

void world_links_changed(struct world *w)
{
    for (uint32_t a = 1; a <= w->nodes_count; a++) {
        struct world_node *n = &w->nodes[a];
        for (uint32_t b = 1; n->is_up && b <= w->nodes_count; b++) {
            const bool is_open = can_talk(w, a, b);
            for (uint32_t i = 0; i < n->workers_count; i++) {
                if (is_open != n->links[b][i].is_connected) {
                    world_link_break(n, i, b);
                }
            }
            if (is_open != n->sees[b]) {
                const uint64_t most = w->is_cut[a][b] && world_chance(w, 2) ? SIM_S : 30 * SIM_MS;
                world_after(w, world_range(w, 1, most), n, on_verdict, n, b);
            }
        }
    }
}
