// SPDX-License-Identifier: Apache-2.0
// A stream changes its leader through the metadata store, which a node with a stalled disk cannot follow. So
// the stalled node does not hand its streams over. It only reports the age of its oldest write, and the other
// replicas depose it as if it were unreachable. A node that cannot open or read its files reports a stall
// too, and one that has stepped back (slow_nodes.h) is treated alike.
#include "node/server/stream_stalls.h"
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "node/server/node.h"
#include <stdlib.h>

enum {
    CHECK_MS = 50,
    STALLED_MS = 1000,
    RECOVERED_MS = 500,
    // If disks stall again and again, moving the leaders each time helps nobody (decision 7).
    RECENT_MS = 30000,
    RELAPSE_MS = 5000,
};

struct node_stall {
    uint32_t node_id;
    bool is_stalled, is_slow;
    uint64_t began_ns;
};

struct notice {
    struct node_worker *worker;
    struct node_stall stall;
};

struct check {
    struct node *node;
    uint64_t now_ns;
};

static void tell_worker(void *arg)
{
    struct notice *notice = arg;
    queue_drivers_node_stalled(notice->worker->queues, notice->stall.node_id,
                               notice->stall.is_stalled || notice->stall.is_slow);
    free(notice);
}

static void announce(struct node *n, struct node_stall stall)
{
    for (uint32_t i = 0; i < n->workers_count; i++) {
        struct notice *notice = mem_alloc(sizeof(*notice));
        *notice = (struct notice){.worker = &n->workers[i], .stall = stall};
        node_post(n, i, tell_worker, notice);
    }
}

static struct node_stall *obtain(struct stream_stalls *stalls, uint32_t node_id)
{
    struct node_stall *all = (struct node_stall *)stalls->nodes.ptr;
    for (size_t i = 0; i < stalls->nodes.len / sizeof(*all); i++) {
        if (all[i].node_id == node_id) {
            return &all[i];
        }
    }
    struct node_stall *added = (struct node_stall *)buf_extend(&stalls->nodes, sizeof(*added));
    *added = (struct node_stall){.node_id = node_id};
    return added;
}

static void judge(const struct check *c, uint32_t node_id, const char *name, uint64_t age_ms,
                  const struct slow_report *slowness)
{
    struct node_stall *known = obtain(&c->node->drivers.stalls, node_id);
    const bool was_avoided = known->is_stalled || known->is_slow;
    const bool is_recent = known->began_ns != 0 && c->now_ns < known->began_ns + RECENT_MS * NS_PER_MS;
    if (known->is_stalled && age_ms < RECOVERED_MS) {
        known->is_stalled = false;
        log_notice("the disk of node %s no longer counts as stalled", name);
    } else if (!known->is_stalled && age_ms >= (is_recent ? RELAPSE_MS : STALLED_MS)) {
        known->is_stalled = true;
        known->began_ns = c->now_ns;
        log_warning("the disk of node %s has stalled or keeps failing, so streams avoid that node", name);
    }
    known->is_slow = slowness_steps_back(slowness);
    if (was_avoided != (known->is_stalled || known->is_slow)) {
        announce(c->node, *known);
    }
}

static void judge_peer(void *ctx, const struct peer_info *p)
{
    if (p->node_id != 0 && p->verdict == NODE_ALIVE) {
        judge(ctx, p->node_id, p->name, p->beat.stream_age_ms, &p->beat.slowness);
    }
}

void stream_stalls_turn(struct node *n, uint64_t now_ns)
{
    if (now_ns < n->drivers.stalls.check_at_ns) {
        return;
    }
    n->drivers.stalls.check_at_ns = now_ns + CHECK_MS * NS_PER_MS;
    struct check c = {.node = n, .now_ns = now_ns};
    peer_net_each(n->cluster.peers, judge_peer, &c);
    judge(&c, n->cluster.identity.node_id, n->config.node_name, drivers_unusable_ns(n) / NS_PER_MS,
          &n->cluster.slowness.report);
}
