// SPDX-License-Identifier: Apache-2.0
// Groups take turns at a log lane that is full, one frame each (docs/internals/sharing.md).
//
// A group with little to send passes the line. Between two turns only one frame's worth may pass, so many
// such groups cannot starve the others. The line holds ids, since a group may end while it waits.
#include "consensus/host/host_core.h"
#include "node/base/units.h"

#define TELL_EVERY_NS (500 * NS_PER_MS)

static bool has_room(struct host *h, const struct peer *p)
{
    return net_has_room(h->config.net, p->node, LANE_LOG, &p->lane.sender, p->raw_bytes + p->append.len);
}

size_t host_lane_frame_bytes(const struct host *h, const struct peer *p)
{
    return net_frame_bytes(h->config.net, p->node, LANE_LOG);
}

bool host_lane_has_in_line(const struct group *g, const struct peer *p)
{
    return p->lane.line.count > 0 && map_get(&p->lane.waiting, g->id) != NULL;
}

bool host_lane_admits(struct group *g, struct peer *p, size_t whole_bytes)
{
    struct log_lane *l = &p->lane;
    if (l->served == g) {
        l->served = NULL;
        return true;
    }
    if (host_lane_has_in_line(g, p)) {
        return false;
    }
    if (has_room(g->host, p) && l->line.count == 0) {
        l->passed_bytes = 0;
        return true;
    }
    const size_t most = host_lane_frame_bytes(g->host, p);
    const bool may_pass = (g->flags & GROUP_EAGER) || (l->passed_bytes < most && !host_share_is_flooded(g));
    if (whole_bytes <= most / 2 && may_pass) {
        l->passed_bytes += whole_bytes;
        return true;
    }
    *(uint64_t *)deque_push(&l->line, sizeof(g->id)) = g->id;
    map_put(&l->waiting, g->id, l);
    return false;
}

bool host_lane_is_due(struct host *h, const struct peer *p)
{
    return p->lane.line.count > 0 && has_room(h, p);
}

void host_lane_serve(struct host *h, struct peer *p)
{
    struct log_lane *l = &p->lane;
    for (int n = 0; n < HOST_WALK_BATCH && host_lane_is_due(h, p); n++) {
        const uint64_t id = *(uint64_t *)deque_at(&l->line, 0, sizeof(id));
        deque_pop(&l->line, 1);
        map_remove(&l->waiting, id);
        struct group *g = map_get(&h->map, id);
        if (g == NULL || group_is_gone(g)) {
            continue;
        }
        l->served = g;
        l->passed_bytes = 0;
        if (p->fragment.group == g) {
            host_fragment_run(h, p);
        } else {
            host_send_group(g, false);
        }
        l->served = NULL;
    }
    assert(l->line.count == map_count(&l->waiting));
}

void group_link_moves(struct group *g, uint32_t node)
{
    if (g != NULL && !group_is_gone(g) && g->ops->link_moves != NULL) {
        g->ops->link_moves(g->replica, node, host_now(g->host));
    }
}

void host_lane_moved(struct host *h, struct peer *p)
{
    struct log_lane *l = &p->lane;
    if (host_now(h) < l->told_at + TELL_EVERY_NS) {
        return;
    }
    l->told_at = host_now(h);
    group_link_moves(p->fragment.group, p->node);
    for (uint32_t i = 0; i < l->line.count; i++) {
        group_link_moves(map_get(&h->map, *(uint64_t *)deque_at(&l->line, i, sizeof(uint64_t))), p->node);
    }
    list_each(item, &p->blocked)
    {
        group_link_moves(list_entry(item, struct blocked, link)->group, p->node);
    }
}
