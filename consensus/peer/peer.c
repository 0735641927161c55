// SPDX-License-Identifier: Apache-2.0
// What a net knows of one peer (peer_net.h): its name and ids, what it says of itself, whether it is alive.
//
// A peer has a name before it has an id; ids bind once both sides are members of one cluster (peer_learn). A
// process is known by its incarnation: a hello of another one ends the links of the former, and a verdict
// "dead" ends what it had sent, before anybody hears either. A peer that is dropped leaves the tables at once
// and is freed by net_run.
#include "consensus/peer/peer_internal.h"
#include "node/base/limits.h"
#include "node/base/log.h"
#include "node/base/log_names.h"
#include "node/base/mem.h"
#include <stdio.h>
#include <stdlib.h>

static const char *const verdict_names[] = {"alive", "suspect", "dead"};

struct peer *peer_find(struct peer_net *n, const char *name)
{
    list_each(item, &n->peers) {
        struct peer *p = list_entry(item, struct peer, item);
        if (strcmp(p->name, name) == 0) {
            return p;
        }
    }
    return NULL;
}

struct peer *peer_obtain(struct peer_net *n, const char *name, const char *address)
{
    struct peer *p = peer_find(n, name);
    if (p) {
        return p;
    }
    if (n->peers_len == PEER_NET_PEERS_MAX || !address_is_good(address)) {
        return NULL;
    }
    p = mem_zalloc(sizeof(*p));
    p->net = n;
    snprintf(p->name, sizeof(p->name), "%s", name);
    snprintf(p->address, sizeof(p->address), "%s", address);
    liveness_init(&p->liveness);
    for (uint32_t worker = 0; worker < FRAME_WORKERS_MAX; worker++) {
        for (enum net_lane id = 0; id < LANE_COUNT; id++) {
            if (worker == 0 || net_lane_is_per_worker(id)) {
                struct lane *l = peer_lane(p, id, worker);
                *l = (struct lane){.peer = p, .id = id, .worker = worker};
                output_init(&l->output);
                list_init(&l->dirty);
            }
        }
    }
    p->probe = (struct lane){.peer = p, .id = LANE_CONTROL};
    output_init(&p->probe.output);
    list_init(&p->probe.dirty);
    list_add_tail(&n->peers, &p->item);
    n->peers_len++;
    net_wake(n);
    return p;
}

void peer_free(struct peer *p)
{
    for (int i = 0; i < PEER_LANES; i++) {
        output_deinit(&p->lanes[i].output);
    }
    output_deinit(&p->probe.output);
    free(p);
}

void peer_drop(struct peer *p)
{
    struct peer_net *n = p->net;
    p->is_removed = true;
    dial_forget(p);
    for (int i = 0; i < PEER_LANES; i++) {
        if (p->lanes[i].out) {
            link_close(p->lanes[i].out);
        }
        if (p->lanes[i].in) {
            link_close(p->lanes[i].in);
        }
    }
    if (p->probe.out) {
        link_close(p->probe.out);
    }
    if (p->node_id) {
        map_remove(&n->by_id, p->node_id);
    }
    list_remove(&p->item);
    list_add_tail(&n->removed, &p->item);
    n->peers_len--;
}

static void peer_clear_id(struct peer *p);

void peer_set_id(struct peer *p, uint32_t node_id)
{
    struct peer_net *n = p->net;
    if (node_id == 0 || node_id == p->node_id) {
        return;
    }
    if (map_get(&n->by_id, node_id)) {
        log_error("nodes %s and %s both claim node id %u", ((struct peer *)map_get(&n->by_id, node_id))->name, p->name,
                  node_id);
        return;
    }
    peer_clear_id(p);
    log_names_add_node(node_id, span_str(p->name));
    p->node_id = node_id;
    p->highest_id = node_id > p->highest_id ? node_id : p->highest_id;
    map_put(&n->by_id, node_id, p);
    p->is_id_new = true;
    net_wake(n);
}

// Who answers under this name has lost its disk and is blank: nothing of it concerns the replicas of the id.
// The store id stays binding until the cluster has given the name another one.
static void peer_clear_id(struct peer *p)
{
    if (p->node_id) {
        lend_recall(p, true);
        lend_recall(p, false);
        map_remove(&p->net->by_id, p->node_id);
        p->node_id = 0;
        p->is_id_new = false;
    }
}

void peer_announce(struct peer *p)
{
    struct peer_net *n = p->net;
    p->is_id_new = false;
    for (int i = 0; i < LANE_COUNT && n->upcalls && !p->is_removed; i++) {
        struct link *out = p->lanes[i].out;
        if (out && out->state == LINK_OPEN) {
            n->upcalls->reset(n->upcalls->ctx, p->node_id, (enum net_lane)i);
        }
    }
    if (p->liveness.verdict == NODE_ALIVE && n->upcalls && !p->is_removed) {
        n->upcalls->node_state(n->upcalls->ctx, p->node_id, NODE_ALIVE, p->liveness.incarnation);
    }
}

void peer_learn(struct peer *p)
{
    const struct peer_hello *self = &p->net->self;
    if (!p->is_greeted || p->hello.is_blank || self->is_blank ||
        memcmp(p->hello.cluster_id, self->cluster_id, CLUSTER_ID_BYTES) != 0) {
        return;
    }
    if (!p->has_store_id) {
        memcpy(p->store_id, p->hello.store_id, STORE_ID_BYTES);
        p->has_store_id = true;
    }
    if (memcmp(p->store_id, p->hello.store_id, STORE_ID_BYTES) == 0) {
        peer_set_id(p, p->hello.node_id);
    }
}

void peer_verdicts(struct peer *p, const struct liveness_out *out)
{
    struct peer_net *n = p->net;
    for (int i = 0; i < out->changes_len && !p->is_removed; i++) {
        enum node_verdict v = out->changes[i].verdict;
        uint64_t incarnation = out->changes[i].incarnation;
        log_notice("node %s is %s (incarnation %llu)", p->name, verdict_names[v], (unsigned long long)incarnation);
        net_changed(n);
        // What a process that is gone had sent may still lie in our sockets. Nobody must hear it after the verdict: an
        // append of a dead leader would keep its followers from electing another.
        for (int lane = 0; v == NODE_DEAD && lane < LANE_COUNT; lane++) {
            if (p->lanes[lane].in) {
                link_lost(p->lanes[lane].in);
            }
        }
        if (p->node_id && !p->is_id_new && n->upcalls) {
            n->upcalls->node_state(n->upcalls->ctx, p->node_id, v, incarnation);
        }
    }
}

void peer_hello_store(struct peer *p, const struct peer_hello *h)
{
    // A member does not become blank again under one store id; such a hello was merely on its way for longer.
    if (p->is_greeted && h->is_blank && !p->hello.is_blank &&
        memcmp(h->store_id, p->hello.store_id, STORE_ID_BYTES) == 0) {
        return;
    }
    bool is_changed = !p->is_greeted || p->hello.is_blank != h->is_blank || p->hello.list_hash != h->list_hash ||
                      p->hello.incarnation != h->incarnation || p->hello.node_id != h->node_id;
    p->hello = *h;
    p->is_greeted = true;
    if (is_changed) {
        net_changed(p->net);
    }
}

void peer_lose_links(struct peer *p)
{
    for (int i = 0; i < LANE_COUNT; i++) {
        struct link *old[2] = {p->lanes[i].out, p->lanes[i].in};
        for (int k = 0; k < 2; k++) {
            if (old[k] && old[k]->state == LINK_OPEN) {
                link_lost(old[k]);
            }
        }
    }
}

// Every start raises the incarnation on disk first, so two processes share one only if the directory was copied.
static bool is_old_copy(const struct peer *p, const struct peer_hello *h)
{
    if (memcmp(p->liveness.store_id, h->store_id, STORE_ID_BYTES) != 0) {
        return false;
    }
    const bool is_other_process = h->process_id != 0 && h->process_id != p->process_id;
    return p->is_stale || (h->incarnation == p->liveness.incarnation && is_other_process);
}

enum peer_refusal peer_greet(struct peer *p, const struct peer_hello *hello, char *text)
{
    struct peer_hello h = *hello;  // Upcalls may free the link it lies in.
    const bool is_stranger = p->has_store_id && memcmp(p->store_id, h.store_id, STORE_ID_BYTES) != 0;
    // Only a committed command grants a node id, and ids rise. So a higher one proves a replacement that this node has
    // not heard of yet, and it may need this very peer to catch up.
    const bool is_successor = is_stranger && p->highest_id != 0 && h.node_id > p->highest_id &&
                              memcmp(h.cluster_id, p->net->self.cluster_id, CLUSTER_ID_BYTES) == 0;
    if (is_stranger && !h.is_blank && !is_successor) {
        snprintf(text, PEER_TEXT_MAX + 1,
                 "%.255s is known under another store id: its data directory was replaced or copied from elsewhere. "
                 "Move it away and start the node: it is taken in again as a new one, without its classic "
                 "queues",
                 h.name);
        return REFUSED_IDENTITY;
    }
    const struct peer_net_hooks *hooks = &p->net->hooks;
    if (is_old_copy(p, &h) || (hooks->is_old_copy && hooks->is_old_copy(hooks->ctx, &h))) {
        snprintf(text, PEER_TEXT_MAX + 1, "%.255s has lost state that it had before: it runs on an old copy of its data directory",
                 h.name);
        return REFUSED_STALE;
    }
    struct liveness_out out;
    switch (liveness_hello(&p->liveness, net_now(p->net), h.incarnation, h.store_id, &out)) {
    case RC_OK:
        break;
    case RC_STALE:
        snprintf(
            text, PEER_TEXT_MAX + 1,
            "%s greets with incarnation %llu, but %llu was seen before: an old copy of its data directory?",
            h.name, (unsigned long long)h.incarnation, (unsigned long long)p->liveness.incarnation);
        return REFUSED_STALE;
    default:
        snprintf(text, PEER_TEXT_MAX + 1, "another process is alive as %s with the same identity", h.name);
        return REFUSED_IN_USE;
    }
    p->is_stale = false;
    p->process_id = h.process_id;
    if (out.changes_len > 0) {
        // Its former process is gone, and what is left of its links with it: all that are open, for this one has greeted
        // on none. Their incarnation says nothing: with another disk the counting starts anew.
        peer_lose_links(p);
    }
    peer_verdicts(p, &out);
    if (is_stranger && !p->is_removed) {
        peer_clear_id(p);
        p->has_store_id = !is_successor;  // Then peer_learn binds the new one.
    }
    if (!p->is_removed) {
        peer_hello_store(p, &h);
        peer_learn(p);
    }
    return REFUSED_NONE;
}

void peer_refused(struct peer *p, enum peer_refusal why, const char *text, bool is_by_peer)
{
    if (!is_by_peer && (why == REFUSED_FORGOTTEN || why == REFUSED_NO_PLACE)) {
        why = REFUSED_DENIED;  // Those two say something about the node that records them.
    }
    if (p->refusal == why && strcmp(p->refusal_text, text) == 0) {
        return;
    }
    p->refusal = why;
    snprintf(p->refusal_text, sizeof(p->refusal_text), "%s", text);
    if (is_by_peer) {
        log_error("node %s refuses this node: %s", p->name, text);
    } else {
        log_error("refused node %s: %s", p->name, text);
    }
    net_changed(p->net);
}

enum { BEATS_REMEMBERED = sizeof(((struct peer *)NULL)->beats_sent_at) / sizeof(uint64_t) };

// A heartbeat was sent after the one of ours that it echoes.
bool peer_beat_is_recent(const struct peer *p, const struct peer_beat *b)
{
    const uint64_t sent = p->liveness.beat_sent;
    if (b->echo == 0 || b->echo > sent || sent - b->echo >= BEATS_REMEMBERED) {
        return false;
    }
    return net_now(p->net) - p->beats_sent_at[b->echo % BEATS_REMEMBERED] < LIVENESS_SILENT_NS;
}

uint64_t peer_beat_round_trip_ns(const struct peer *p, const struct peer_beat *b)
{
    const uint64_t sent = p->liveness.beat_sent;
    if (b->echo == 0 || b->echo > sent || b->echo_held_us == 0) {
        return 0;
    }
    // One that is not remembered was sent before the oldest that is.
    const uint64_t number = sent - b->echo < BEATS_REMEMBERED ? b->echo : sent + 1;
    const uint64_t since_us = (net_now(p->net) - p->beats_sent_at[number % BEATS_REMEMBERED]) / 1000;
    return since_us > b->echo_held_us ? (since_us - b->echo_held_us) * 1000 : 0;
}

void peer_beat_send(struct peer *p)
{
    struct peer_net *n = p->net;
    struct lane *l = &p->lanes[LANE_CONTROL];
    p->beat_at = net_now(n) + LIVENESS_BEAT_NS;
    if (!l->out || l->out->state != LINK_OPEN || output_bytes(&l->output) > PEER_BEAT_OUTPUT_MAX) {
        return;
    }
    struct peer_beat b = {.incarnation = n->self.incarnation, .echo = p->liveness.beat_heard};
    if (n->hooks.beat_fill) {
        n->hooks.beat_fill(n->hooks.ctx, &b);
    }
    b.echo_held_us = (net_now(n) - p->liveness.heard_at) / 1000 + 1;
    path_fill_beat(p, &b);
    b.number = liveness_next_beat(&p->liveness);
    p->beats_sent_at[b.number % BEATS_REMEMBERED] = net_now(n);
    struct buf envelope;
    buf_init(&envelope);
    peer_beat_encode(&envelope, &b);
    static const uint8_t zeros[PEER_PADDING_MAX];
    struct iovec padding = {.iov_base = (void *)zeros};
    if (net_now(n) >= p->pad_at) {
        p->pad_at = net_now(n) + LIVENESS_SILENT_NS;
        padding.iov_len = dial_packet_bytes(l->out->transport.fd);
    }
    output_frame(&l->output, FRAME_BEAT, buf_span(&envelope), &padding, 1, false);
    buf_deinit(&envelope);
    lane_flush(l);
}
