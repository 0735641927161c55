// SPDX-License-Identifier: Apache-2.0
// Commands on their way to the leader.
//
// A command can have a megabyte, and there can be thousands. So they do not share the lane of the heartbeats,
// but wait in order for room on the bulk lane. One that is only slow is neither repeated nor given up.
#include "metastore/metastore_internal.h"

void forward_set_step(struct request *r, enum command_step step)
{
    assert((r->step == COMMAND_IN_LINE) == !list_is_empty(&r->link));
    assert(r->kind == REQUEST_COMMAND || step == COMMAND_UNSENT);
    if (step != COMMAND_IN_LINE) {
        list_remove(&r->link);
    } else if (r->step != COMMAND_IN_LINE) {
        list_add_tail(&r->m->forwarding.line, &r->link);
    }
    r->step = step;
    if (step == COMMAND_IN_LINE || step == COMMAND_IN_LOG) {
        r->resend.at_ns = UINT64_MAX;
    }
    if (step > COMMAND_IN_LINE && r->first_sent_at == 0) {
        r->first_sent_at = metastore_now(r->m);
    }
}

static size_t bytes_ahead(const struct metastore *m, const struct net_sender *sender)
{
    return net_bytes_ahead(host_net(m->host), m->forwarding.node, LANE_BULK, sender);
}

static void send_oldest(struct metastore *m, uint64_t at)
{
    struct forwarding *f = &m->forwarding;
    struct request *r = list_entry(f->line.next, struct request, link);
    const enum rc rc = request_send(r, f->node, at);
    request_tried(r, rc, at);
    if (rc == RC_OK) {
        net_note_sent(host_net(m->host), f->node, LANE_BULK, &f->sender);
        r->sender = f->sender;
        forward_set_step(r, bytes_ahead(m, &r->sender) > NET_BURST_MIN ? COMMAND_LEAVING : COMMAND_SENT);
    }
}

void forward_turn(struct metastore *m, uint64_t at)
{
    struct forwarding *f = &m->forwarding;
    if (list_is_empty(&f->line) && f->ahead_bytes == 0) {
        return;
    }
    // A socket takes small commands at once, whether or not the leader gets anywhere with them.
    const size_t ahead = bytes_ahead(m, &f->sender);
    if (ahead < f->ahead_bytes && (ahead > 0 || !list_is_empty(&f->line))) {
        f->moved_at = at;
    }
    while (!list_is_empty(&f->line) && net_has_turn(host_net(m->host), f->node, LANE_BULK, &f->sender)) {
        send_oldest(m, at);
    }
    f->ahead_bytes = bytes_ahead(m, &f->sender);
}

void forward_command(struct request *r, uint32_t node)
{
    struct metastore *m = r->m;
    struct forwarding *f = &m->forwarding;
    if (f->node != node) {
        f->node = node;
        f->sender = (struct net_sender){0};
        f->ahead_bytes = 0;
    }
    forward_set_step(r, COMMAND_IN_LINE);
    m->due = min_u64(m->due, r->deadline);
}

void forward_review_resend(struct request *r, uint64_t at)
{
    if (r->step != COMMAND_LEAVING) {
        return;
    }
    request_tried(r, RC_OK, at);
    if (bytes_ahead(r->m, &r->sender) == 0) {
        forward_set_step(r, COMMAND_SENT);
    }
}

// A caller with a shorter timeout has a deadline of its own. No repeat may come so late that the tree has
// forgotten the first copy.
void forward_review_deadline(struct request *r)
{
    const struct metastore *m = r->m;
    if (r->step == COMMAND_UNSENT || r->timeout_ms < TIMEOUT_MAX_MS) {
        return;
    }
    uint64_t until = max_u64(m->answered_at, m->forwarding.moved_at) + (uint64_t)TIMEOUT_MAX_MS * MS;
    if (r->first_sent_at != 0) {
        until = min_u64(until, r->first_sent_at + (uint64_t)TREE_DEDUP_MS / 2 * MS);
    }
    r->deadline = max_u64(r->deadline, until);
}
