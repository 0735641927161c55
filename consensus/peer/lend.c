// SPDX-License-Identifier: Apache-2.0
// Lends links to the other workers. Each of them has its own log, session and bulk link to every peer. The
// net dials and authenticates such a link like any other, and then gives its socket away.
//
// A lent link lives no longer than the control link of its direction. So whatever ends a peer's links also
// recalls the lent ones, and a worker learns of that before it hears the verdict on the peer.
#include "consensus/peer/peer_internal.h"
#include "node/base/units.h"

#define HEALTHY_LINK_NS NS_PER_S  // A link that lasted this long is dialled again at once.

struct lane *peer_lane(struct peer *p, enum net_lane lane, uint32_t worker)
{
    assert(worker == 0 || (worker < FRAME_WORKERS_MAX && net_lane_is_per_worker(lane)));
    if (worker == 0) {
        return &p->lanes[lane];
    }
    if (lane == LANE_BULK) {
        return &p->lanes[PEER_FIRST_LENT_BULK + worker - 1];
    }
    return &p->lanes[LANE_COUNT + (worker - 1) * 2 + (lane == LANE_SESSION)];
}

// The answer changes only with our path to the peer, which ends the control link.
static bool is_lent(const struct peer *p, enum net_lane lane)
{
    return p->is_greeted && net_lane_is_per_worker(lane) && (lane != LANE_BULK || p->path.bridge == 0);
}

bool peer_net_lends(const struct peer_net *n, uint32_t node, enum net_lane lane)
{
    const struct peer *p = map_get(&n->by_id, node);
    return p && is_lent(p, lane);
}

bool lend_may_dial(const struct lane *l)
{
    const struct peer *p = l->peer;
    const struct peer_net *n = p->net;
    return l->worker < n->lending.workers && l->loan == 0 && n->upcalls && p->node_id && !p->is_id_new &&
           is_lent(p, l->id) && !p->hello.is_blank;
}

void lend_link(struct link *l)
{
    struct peer *p = l->peer;
    struct peer_net *n = l->net;
    const struct lane *control = &p->lanes[LANE_CONTROL];
    struct lane *lane = peer_lane(p, l->lane, l->worker);
    const bool is_wanted = l->is_dialled
                               ? link_is_open(control->out) && lend_may_dial(lane)
                               : link_is_open(control->in) && n->lending.lend && n->upcalls && p->node_id;
    // Neither side sends anything between the last proof and the hand-over.
    if (!is_wanted || l->in_pos != l->in_len) {
        link_lost(l);
        return;
    }
    const struct lent_link lent = {.node = p->node_id,
                                   .lane = l->lane,
                                   .worker = l->worker,
                                   .is_dialled = l->is_dialled,
                                   .loan = ++n->loans,
                                   .transport = l->transport};
    if (l->is_dialled) {
        lane->loan = lent.loan;
        lane->progress_at = net_now(n);
    }
    l->transport.fd = -1;
    link_close(l);
    n->lending.lend(n->lending.ctx, &lent);
}

void lend_recall(struct peer *p, bool is_dialled)
{
    struct peer_net *n = p->net;
    if (!n->lending.recall || !p->node_id) {
        return;
    }
    for (int i = LANE_COUNT; i < PEER_LANES && is_dialled; i++) {
        struct lane *l = &p->lanes[i];
        l->loan = 0;
        retry_reset(&l->redial);
    }
    n->lending.recall(n->lending.ctx, p->node_id, is_dialled);
}

void peer_net_set_lending(struct peer_net *n, const struct peer_lending *lending)
{
    n->lending = *lending;
    net_wake(n);
}

void peer_net_loan_ended(struct peer_net *n, const struct lent_link *link)
{
    struct peer *p = map_get(&n->by_id, link->node);
    struct lane *l = p ? peer_lane(p, link->lane, link->worker) : NULL;
    if (!l || l->loan != link->loan) {
        return;
    }
    l->loan = 0;
    if (net_now(n) - l->progress_at >= HEALTHY_LINK_NS) {
        retry_reset(&l->redial);
    } else {
        lane_retry(l);
    }
    net_wake(n);
}
