// SPDX-License-Identifier: Apache-2.0
// The simulated net: lanes between nodes, partitions, and the failure detector's verdicts.
//
// A lane from A to B keeps its order; lanes overtake each other. A frame may break its lane: it and what is
// behind it is lost, and A gets `reset` when the lane is up again. A cut direction swallows frames (the
// sender's kernel would hold them) and breaks the lanes; at the end of the cut they are reset. What a process
// had sent before it died may still arrive.
//
// With sim_faults.has_late_frames, the net also does what TCP does with short trouble. Most cuts only hold
// their frames back until they heal. A verdict of "suspect" closes no lane, so a node may be alive again without
// a reset. What was sent before a lane broke may arrive until the lane is connected again. On the
// lanes that each worker has of its own, it may even arrive after what is sent on the new connection. The real
// net rules that out (consensus/host/net.h), but the engines and sessions must not depend on it.
//
// Verdicts (decision 7): A takes B for alive while frames pass both ways (a beat's echo); dead soon after B's process
// ended if its host still answers, or when B is back under a higher incarnation; else suspect after a second
// of silence.
#include "consensus/host/host_core.h"
#include "node/base/crc32c.h"
#include "node/base/minmax.h"
#include "tests/sim/sim.h"
#include <assert.h>
#include <stdlib.h>

enum { FRAME_HEAD_RESERVE = 64 };

struct sim_lane {
    uint64_t epoch;      // Raised when it breaks or is made anew: older frames are lost.
    bool is_connected;
    bool is_broken;      // Swallows frames until the reset.
    bool wants_writable;
    uint64_t queued;
    uint64_t last_at;    // Arrival of the latest frame: order.
    uint64_t late_epoch;  // Of a connection that has broken, and whose frames still arrive; 0 none.
    uint64_t read_epoch;  // The newest of which a frame has been read.
    uint64_t stalled_until;
    struct list held;     // Packets that wait for the end of a stall or a cut, oldest first.
    bool is_overtaken;    // The frames of `late_epoch` wait in `late` until `late_until`, whatever else passes.
    uint64_t late_until;
    struct list late;
};

struct sim_link {        // From one node to another.
    struct sim_lane lanes[LANE_COUNT];
    bool is_cut;
    bool holds_frames;   // The cut loses nothing.
    uint64_t lag;        // Each frame takes this much longer, until the faults end.
    // What the sender's detector thinks of the receiver.
    enum node_verdict verdict;
    bool is_known;
    uint64_t incarnation_seen;
    uint64_t generation;  // Of the pending change of mind.
    bool is_refused;
};

struct sim_links {
    struct sim_link link[SIM_NODES_MAX + 1][SIM_NODES_MAX + 1];
};

struct sim_packet {
    struct list link;  // In sim_lane.held or sim_lane.late.
    uint32_t from, to;
    enum net_lane lane;
    uint64_t epoch;
    uint64_t from_incarnation, to_incarnation;
    struct buf bytes;
};

static struct sim_link *link_of(struct sim *s, uint32_t from, uint32_t to)
{
    assert(from >= 1 && from <= s->nodes_count && to >= 1 && to <= s->nodes_count && from != to);
    return &s->links->link[from][to];
}

static struct sim_node *node_of(struct sim *s, uint32_t id)
{
    return &s->nodes[id - 1];
}

// ---- sending ----------------------------------------------------------------------------------------------

static void lane_connect(struct sim_lane *x)
{
    x->is_broken = false;
    x->is_connected = true;
    x->epoch++;
    x->late_epoch = x->is_overtaken ? x->late_epoch : 0;
    x->queued = 0;
}

static void release_late(struct sim *s, void *link, uint64_t lane);

// The sender gives up the connection. The receiver may not have noticed, and go on reading it.
static void lane_disconnect(struct sim *s, struct sim_link *l, int lane)
{
    struct sim_lane *x = &l->lanes[lane];
    if (x->is_connected && s->faults.has_late_frames && !sim_chance(s, 3)) {
        x->late_epoch = x->epoch;
        x->is_overtaken = net_lane_is_per_worker((enum net_lane)lane) && !sim_chance(s, 3);
        if (x->is_overtaken) {
            x->late_until = s->now + sim_range(s, 0, sim_chance(s, 2) ? 2 * SIM_S : 200 * SIM_MS);
            x->stalled_until = 0;
            list_each(item, &x->held) {
                list_remove(item);
                list_add_tail(&x->late, item);
            }
            sim_at(s, x->late_until - s->now, release_late, l, (uint64_t)lane);
        }
    }
    x->is_connected = false;
    x->epoch++;
}

static void lane_reset_event(struct sim *s, void *arg, uint64_t n)
{
    struct sim_node *node = arg;
    const uint32_t to = (uint32_t)(n >> 8);
    const enum net_lane lane = (enum net_lane)(n & 0xff);
    struct sim_link *l = link_of(s, node->id, to);
    if (l->verdict != NODE_ALIVE || !l->is_known || !l->lanes[lane].is_broken || l->is_cut) {
        return;  // The link as a whole comes up later.
    }
    lane_connect(&l->lanes[lane]);
    const struct net_upcalls *up = host_net_upcalls(node->host);
    up->reset(up->ctx, to, lane);
    sim_node_wake(node, 0);
}

static void lane_break(struct sim_node *from, uint32_t to, enum net_lane lane)
{
    struct sim *s = from->sim;
    struct sim_lane *x = &link_of(s, from->id, to)->lanes[lane];
    x->is_broken = true;
    lane_disconnect(s, link_of(s, from->id, to), lane);
    x->queued = 0;
    sim_node_at(from, sim_range(s, SIM_MS, 100 * SIM_MS), lane_reset_event, from, (uint64_t)to << 8 | lane, NULL);
}

static void packet_free(void *arg)
{
    struct sim_packet *p = arg;
    buf_deinit(&p->bytes);
    free(p);
}

// The window of the log lane does depend on the net's order: the receiver echoes the total of the last frame, and
// takes a lower one for a new process. So an overtaken frame reaches the engines, but leaves that total alone.
static void hand_over(struct host *h, struct sim_lane *x, const struct sim_packet *p, const struct frame *f)
{
    const struct net_upcalls *up = host_net_upcalls(h);
    if (p->lane != LANE_LOG || p->epoch >= x->read_epoch) {
        x->read_epoch = max_u64(x->read_epoch, p->epoch);
        up->frame(up->ctx, p->from, p->lane, f);
        return;
    }
    struct inflow *in = &host_peer(h, p->from)->inflow[f->worker];
    const uint64_t received = in->received, noted = in->received_noted;
    up->frame(up->ctx, p->from, p->lane, f);
    in->received = received;
    in->received_noted = noted;
}

// Takes the packet.
static void deliver(struct sim *s, struct sim_packet *p)
{
    struct sim_link *l = link_of(s, p->from, p->to);
    struct sim_lane *x = &l->lanes[p->lane];
    struct sim_node *to = node_of(s, p->to);
    struct sim_node *from = node_of(s, p->from);
    if (x->epoch == p->epoch) {
        x->queued -= p->bytes.len < x->queued ? p->bytes.len : x->queued;
        if (x->wants_writable && x->queued < LIMIT_LANE_OUTPUT_BYTES / 2 && from->is_up) {
            x->wants_writable = false;
            const struct net_upcalls *up = host_net_upcalls(from->host);
            up->writable(up->ctx, p->to, p->lane);
            sim_node_wake(from, 0);
        }
    }
    // Who is told that a process is gone has read, or lost, all it had sent.
    const struct sim_link *back = link_of(s, p->to, p->from);
    const bool is_ghost =
        back->is_known && (p->from_incarnation < back->incarnation_seen ||
                           (p->from_incarnation == back->incarnation_seen && back->verdict == NODE_DEAD));
    const bool is_read = p->epoch == x->epoch || p->epoch == x->late_epoch;
    if (is_read && !l->is_cut && to->is_up && to->incarnation == p->to_incarnation && !is_ghost) {
        struct frame f;
        size_t size;
        const enum rc rc = frame_decode(buf_span(&p->bytes), &f, &size);
        assert(rc == RC_OK && size == p->bytes.len);
        sim_trace(s, p->from << 16 | p->to << 8 | (uint32_t)p->lane, f.type);
        s->counters.frames++;
        s->counters.late_frames += p->epoch != x->epoch;
        if (p->lane == LANE_SESSION && p->epoch != x->epoch && x->is_connected) {
            to->has_read_overtaken = true;
        }
        s->running = to;
        hand_over(to->host, x, p, &f);
        sim_node_wake(to, sim_range(s, 0, 30 * SIM_US));
        sim_check_node(to);
    }
    packet_free(p);
}

static bool lane_is_held(const struct sim *s, const struct sim_link *l, enum net_lane lane)
{
    return (l->is_cut && l->holds_frames) || s->now < l->lanes[lane].stalled_until;
}

static void arrive(struct sim *s, void *arg, uint64_t n)
{
    struct sim_packet *p = arg;
    struct sim_link *l = link_of(s, p->from, p->to);
    struct sim_lane *x = &l->lanes[p->lane];
    struct sim_node *to = node_of(s, p->to);
    (void)n;
    if (to->is_paused && to->is_up) {
        sim_at_owned(s, to->paused_until - s->now + 1, arrive, p, 0, packet_free);
    } else if (x->is_overtaken && p->epoch == x->late_epoch && (s->now < x->late_until || !list_is_empty(&x->late))) {
        list_add_tail(&x->late, &p->link);
    } else if (lane_is_held(s, l, p->lane) || !list_is_empty(&x->held)) {
        list_add_tail(&x->held, &p->link);
    } else {
        deliver(s, p);
    }
}

static void release_late(struct sim *s, void *link, uint64_t lane)
{
    struct sim_link *l = link;
    struct sim_lane *x = &l->lanes[lane];
    if (s->now < x->late_until || list_is_empty(&x->late)) {
        return;
    }
    const struct sim_node *to = node_of(s, list_entry(x->late.next, struct sim_packet, link)->to);
    if (to->is_paused && to->is_up) {
        sim_at(s, to->paused_until - s->now + 1, release_late, l, lane);
        return;
    }
    x->late_epoch = l->is_cut ? 0 : x->late_epoch;
    deliver(s, list_entry(list_pop(&x->late), struct sim_packet, link));
    sim_at(s, sim_range(s, 0, sim_chance(s, 2) ? 50 * SIM_MS : 10 * SIM_US), release_late, l, lane);
}

// Delivers one held packet at a time, so that the receiver may have turns between them.
static void release(struct sim *s, void *link, uint64_t lane)
{
    struct sim_link *l = link;
    struct list *held = &l->lanes[lane].held;
    if (list_is_empty(held) || lane_is_held(s, l, (enum net_lane)lane)) {
        return;  // The end of each stall and cut comes here again.
    }
    struct sim_packet *p = list_entry(held->next, struct sim_packet, link);
    const struct sim_node *to = node_of(s, p->to);
    if (to->is_paused && to->is_up) {
        sim_at(s, to->paused_until - s->now + 1, release, l, lane);
        return;
    }
    list_remove(&p->link);
    s->counters.late_frames += p->epoch == l->lanes[lane].epoch;
    deliver(s, p);
    sim_at(s, sim_range(s, 0, 10 * SIM_US), release, l, lane);
}

static enum rc net_send(struct net *base, uint32_t node, enum net_lane lane, enum frame_type type, struct span envelope,
                        const struct iovec *raw, int raw_count, bool raw_crc)
{
    struct sim_node *from = container_of(base, struct sim_net, base)->node;
    struct sim *s = from->sim;
    if (node < 1 || node > s->nodes_count || node == from->id) {
        return RC_NOT_CONNECTED;
    }
    struct sim_link *l = link_of(s, from->id, node);
    struct sim_lane *x = &l->lanes[lane];
    if (!x->is_connected) {
        return RC_NOT_CONNECTED;
    }
    if (x->queued > LIMIT_LANE_OUTPUT_BYTES) {
        x->wants_writable = true;
        return RC_FULL;
    }
    struct sim_packet *p = mem_zalloc(sizeof(*p));
    buf_init(&p->bytes);
    size_t raw_len = raw_crc ? 4 : 0;
    for (int i = 0; i < raw_count; i++) {
        raw_len += raw[i].iov_len;
    }
    buf_reserve(&p->bytes, FRAME_HEAD_RESERVE + envelope.len + raw_len);
    frame_encode_head(&p->bytes, type, raw_crc ? FRAME_RAW_CRC : 0, envelope, raw_len);
    const size_t at = p->bytes.len;
    for (int i = 0; i < raw_count; i++) {
        buf_bytes(&p->bytes, raw[i].iov_base, raw[i].iov_len);
    }
    if (raw_crc) {
        buf_u32(&p->bytes, crc32c(0, p->bytes.ptr + at, p->bytes.len - at));
    }
    p->from = from->id;
    p->to = node;
    p->lane = lane;
    p->epoch = x->epoch;
    p->from_incarnation = from->incarnation;
    p->to_incarnation = l->incarnation_seen;
    if ((l->is_cut && !l->holds_frames) || x->is_broken) {
        packet_free(p);  // Held by the kernel until the link breaks; also after the cut, behind what was lost in it.
        x->queued += raw_len;
        return RC_OK;
    }
    const bool is_last = !s->is_calm && sim_chance(s, s->faults.lane_reset_one_in);
    if (is_last && !s->faults.has_late_frames) {
        packet_free(p);
        lane_break(from, node, lane);
        return RC_OK;
    }
    uint64_t delay = sim_range(s, s->faults.net_delay_min, s->faults.net_delay_spread) + p->bytes.len;  // 1 GB/s.
    if (!s->is_calm && sim_chance(s, s->faults.net_slow_one_in)) {
        delay *= 100;
    }
    uint64_t when = s->now + delay + (s->is_calm ? 0 : l->lag);
    if (when <= x->last_at) {
        when = x->last_at + 1;
    }
    x->last_at = when;
    x->queued += p->bytes.len;
    sim_at_owned(s, when - s->now, arrive, p, 0, packet_free);
    if (is_last) {
        lane_break(from, node, lane);
    }
    return RC_OK;
}

static void net_flush(struct net *n)
{
    (void)n;
}

static size_t net_queued(struct net *n, uint32_t node, enum net_lane lane)
{
    struct sim_node *from = container_of(n, struct sim_net, base)->node;
    return node >= 1 && node <= from->sim->nodes_count && node != from->id
               ? (size_t)link_of(from->sim, from->id, node)->lanes[lane].queued
               : 0;
}

static bool net_is_connected(struct net *n, uint32_t node, enum net_lane lane)
{
    struct sim_node *from = container_of(n, struct sim_net, base)->node;
    return node >= 1 && node <= from->sim->nodes_count && node != from->id &&
           link_of(from->sim, from->id, node)->lanes[lane].is_connected;
}

// ---- verdicts ---------------------------------------------------------------------------------------------

static bool carries_beats(const struct sim *s, const struct sim_link *l)
{
    return !l->is_cut && !lane_is_held(s, l, LANE_CONTROL);
}

static bool hears(struct sim *s, uint32_t a, uint32_t b)
{
    return node_of(s, b)->is_up && !node_of(s, b)->is_paused && carries_beats(s, link_of(s, a, b)) &&
           carries_beats(s, link_of(s, b, a));
}

static void tell(struct sim_node *n, uint32_t about, enum node_verdict verdict)
{
    struct sim *s = n->sim;
    struct sim_link *l = link_of(s, n->id, about);
    l->verdict = verdict;
    l->is_known = true;
    sim_log(s, "node %u: node %u is %s (%llu)", n->id, about,
            verdict == NODE_ALIVE ? "alive" : verdict == NODE_DEAD ? "dead" : "suspect",
            (unsigned long long)l->incarnation_seen);
    s->running = n;
    const struct net_upcalls *up = host_net_upcalls(n->host);
    up->node_state(up->ctx, about, verdict, l->incarnation_seen);
    sim_node_wake(n, 0);
}

static void verdict_up(struct sim *s, void *arg, uint64_t generation)
{
    struct sim_link *l = arg;
    const ptrdiff_t at = l - &s->links->link[0][0];
    const uint32_t a = (uint32_t)(at / (SIM_NODES_MAX + 1)), b = (uint32_t)(at % (SIM_NODES_MAX + 1));
    struct sim_node *n = node_of(s, a);
    if (l->generation != generation || !n->is_up || n->is_paused || !hears(s, a, b)) {
        return;
    }
    const uint64_t incarnation = node_of(s, b)->incarnation;
    const bool is_new = l->incarnation_seen != 0 && incarnation > l->incarnation_seen;
    l->incarnation_seen = incarnation;
    if (is_new && l->verdict != NODE_DEAD) {
        tell(n, b, NODE_DEAD);
    }
    bool is_reset[LANE_COUNT];
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        struct sim_lane *x = &l->lanes[lane];
        is_reset[lane] = !s->faults.has_late_frames || is_new || !x->is_connected || x->is_broken;
        if (is_reset[lane]) {
            lane_connect(x);
        }
    }
    tell(n, b, NODE_ALIVE);
    const struct net_upcalls *up = host_net_upcalls(n->host);
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        if (is_reset[lane]) {
            up->reset(up->ctx, b, (enum net_lane)lane);
        }
    }
    sim_check_node(n);
}

static void verdict_down(struct sim *s, void *arg, uint64_t generation)
{
    struct sim_link *l = arg;
    const ptrdiff_t at = l - &s->links->link[0][0];
    const uint32_t a = (uint32_t)(at / (SIM_NODES_MAX + 1)), b = (uint32_t)(at % (SIM_NODES_MAX + 1));
    struct sim_node *n = node_of(s, a);
    if (l->generation != generation || !n->is_up || n->is_paused) {
        return;
    }
    const bool keeps_lanes = s->faults.has_late_frames && !l->is_refused && sim_chance(s, 2);
    for (int lane = 0; lane < LANE_COUNT && !keeps_lanes; lane++) {
        lane_disconnect(s, l, lane);
    }
    tell(n, b, l->is_refused ? NODE_DEAD : NODE_SUSPECT);
    sim_check_node(n);
}

// Something changed between a and b: what will a's detector come to think?
static void review(struct sim *s, uint32_t a, uint32_t b)
{
    struct sim_link *l = link_of(s, a, b);
    struct sim_node *n = node_of(s, a);
    if (!n->is_up) {
        return;
    }
    l->generation++;
    if (hears(s, a, b)) {
        const bool is_new = l->incarnation_seen != node_of(s, b)->incarnation;
        bool is_whole = true;
        for (int lane = 0; lane < LANE_COUNT; lane++) {
            is_whole = is_whole && !l->lanes[lane].is_broken;
        }
        if (!l->is_known || l->verdict != NODE_ALIVE || is_new || !is_whole) {
            sim_at(s, sim_range(s, 2 * SIM_MS, 60 * SIM_MS), verdict_up, l, l->generation);
        }
    } else if ((l->is_known && l->verdict == NODE_ALIVE) ||
               (node_of(s, b)->is_gone && !(l->is_known && l->verdict == NODE_DEAD))) {
        // Who answers in the place of a wiped node is another one (decision 7); also to those who never met it.
        l->incarnation_seen = l->incarnation_seen ? l->incarnation_seen : node_of(s, b)->incarnation;
        l->is_refused = !node_of(s, b)->is_up && (l->is_refused || node_of(s, b)->is_gone) && !l->is_cut;
        const uint64_t delay = l->is_refused ? sim_range(s, SIM_MS, 20 * SIM_MS) : sim_range(s, SIM_S, 200 * SIM_MS);
        sim_at(s, delay, verdict_down, l, l->generation);
    }
}

void sim_net_review_all(struct sim *s, uint32_t node)
{
    for (uint32_t i = 1; i <= s->nodes_count; i++) {
        if (i != node) {
            review(s, i, node);
            review(s, node, i);
        }
    }
}

void sim_net_node_up(struct sim_node *n)
{
    struct sim *s = n->sim;
    n->has_read_overtaken = false;
    for (uint32_t i = 1; i <= s->nodes_count; i++) {
        if (i != n->id) {
            // A process without memory of links; the others still hold theirs to its predecessor.
            struct sim_link *mine = link_of(s, n->id, i);
            for (int lane = 0; lane < LANE_COUNT; lane++) {
                lane_disconnect(s, mine, lane);
                mine->lanes[lane].is_broken = false;
                mine->lanes[lane].queued = 0;
            }
            mine->is_known = false;
            mine->verdict = NODE_DEAD;
            mine->incarnation_seen = 0;
        }
    }
    sim_net_review_all(s, n->id);
}

void sim_net_node_down(struct sim_node *n, bool is_refused)
{
    struct sim *s = n->sim;
    for (uint32_t i = 1; i <= s->nodes_count; i++) {
        if (i != n->id) {
            link_of(s, i, n->id)->is_refused = is_refused;
        }
    }
    sim_net_review_all(s, n->id);
}

void sim_net_cut(struct sim *s, uint32_t from, uint32_t to, bool is_cut)
{
    struct sim_link *l = link_of(s, from, to);
    if (l->is_cut == is_cut) {
        return;
    }
    sim_log(s, "net: %u -> %u %s", from, to, is_cut ? "cut" : "healed");
    l->is_cut = is_cut;
    if (is_cut) {
        l->holds_frames = s->faults.has_late_frames && !sim_chance(s, 3);
    }
    for (int lane = 0; lane < LANE_COUNT; lane++) {
        struct sim_lane *x = &l->lanes[lane];
        if (is_cut && !l->holds_frames) {
            x->epoch++;  // What is on its way is lost.
            x->late_epoch = 0;
            x->is_broken = x->is_broken || x->is_connected;
        } else if (!is_cut && l->holds_frames) {
            // Each connection has its own timer for sending again.
            sim_at(s, sim_range(s, 0, 200 * SIM_MS), release, l, (uint64_t)lane);
        }
    }
    review(s, from, to);
    review(s, to, from);
}

static void review_pair(struct sim *s, void *arg, uint64_t pair)
{
    (void)arg;
    review(s, (uint32_t)(pair >> 8), (uint32_t)(pair & 0xff));
    review(s, (uint32_t)(pair & 0xff), (uint32_t)(pair >> 8));
}

static void give_up_stalled(struct sim *s, void *node, uint64_t n)
{
    struct sim_node *from = node;
    const uint32_t to = (uint32_t)(n >> 8);
    const enum net_lane lane = (enum net_lane)(n & 0xff);
    if (link_of(s, from->id, to)->lanes[lane].is_connected && !s->is_calm) {
        lane_break(from, to, lane);
    }
}

void sim_net_stall(struct sim *s, uint32_t from, uint32_t to, enum net_lane lane, uint64_t duration)
{
    struct sim_link *l = link_of(s, from, to);
    if (s->now < l->lanes[lane].stalled_until) {
        return;
    }
    sim_log(s, "net: lane %d of %u -> %u stalls for %.3f s", (int)lane, from, to, (double)duration / SIM_S);
    l->lanes[lane].stalled_until = s->now + duration;
    sim_at(s, duration, release, l, lane);
    if (sim_chance(s, 2)) {
        sim_node_at(node_of(s, from), sim_range(s, 0, duration), give_up_stalled, node_of(s, from), to << 8 | lane, NULL);
    }
    if (lane == LANE_CONTROL) {
        review_pair(s, NULL, from << 8 | to);
        sim_at(s, duration, review_pair, NULL, from << 8 | to);
    }
}

void sim_net_lag(struct sim *s, uint32_t from, uint32_t to, uint64_t lag)
{
    link_of(s, from, to)->lag = lag;
}

bool sim_net_is_cut(const struct sim *s, uint32_t from, uint32_t to)
{
    return s->links->link[from][to].is_cut;
}

void sim_net_heal(struct sim *s)
{
    for (uint32_t a = 1; a <= s->nodes_count; a++) {
        for (uint32_t b = 1; b <= s->nodes_count; b++) {
            if (a != b) {
                sim_net_cut(s, a, b, false);
            }
        }
    }
}

void sim_net_bind(struct sim_node *n)
{
    n->net.node = n;
    n->net.base =
        (struct net){.send = net_send, .flush = net_flush, .queued = net_queued, .is_connected = net_is_connected};
}

void sim_net_create(struct sim *s)
{
    s->links = mem_zalloc(sizeof(*s->links));
    for (uint32_t a = 0; a <= SIM_NODES_MAX; a++) {
        for (uint32_t b = 0; b <= SIM_NODES_MAX; b++) {
            s->links->link[a][b].verdict = NODE_DEAD;
            if (s->faults.lag_max > 0 && sim_chance(s, 4)) {
                s->links->link[a][b].lag = sim_range(s, 0, s->faults.lag_max);
            }
            for (int lane = 0; lane < LANE_COUNT; lane++) {
                list_init(&s->links->link[a][b].lanes[lane].held);
                list_init(&s->links->link[a][b].lanes[lane].late);
            }
        }
    }
}

static void packets_free(struct list *packets)
{
    list_each(item, packets) {
        packet_free(list_entry(item, struct sim_packet, link));
    }
}

void sim_net_destroy(struct sim *s)
{
    for (uint32_t a = 0; a <= SIM_NODES_MAX; a++) {
        for (uint32_t b = 0; b <= SIM_NODES_MAX; b++) {
            for (int lane = 0; lane < LANE_COUNT; lane++) {
                packets_free(&s->links->link[a][b].lanes[lane].held);
                packets_free(&s->links->link[a][b].lanes[lane].late);
            }
        }
    }
    free(s->links);
}
