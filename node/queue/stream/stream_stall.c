// SPDX-License-Identifier: Apache-2.0
// Nodes with a stalled disk. Elections and readers avoid them.
//
// Such a node may be unable to apply metadata, and then never sees the grant that replaced its leaders. It
// learns of a new leader from the appends that reach it, so that its own clients can go on. That knowledge
// only routes requests: the replica itself still follows the grant.
#include "node/queue/stream/stream_parts.h"

void stream_service_node_stalled(struct stream_service *s, uint32_t node, bool is_stalled)
{
    if (is_stalled) {
        map_put(&s->stalled_nodes, node, s);
    } else {
        map_remove(&s->stalled_nodes, node);
    }
    stream_note_link_event(s, node);
}

bool stream_node_is_stalled(const struct stream_service *s, uint32_t node)
{
    return map_count(&s->stalled_nodes) > 0 && map_get(&s->stalled_nodes, node) != NULL;
}

struct stream_leader stream_leader(const struct stream *st)
{
    const struct stream_grant *g = &st->grant;
    const bool is_newer = st->heard.epoch > g->epoch || (st->heard.epoch == g->epoch && g->leader_node == 0);
    return is_newer ? st->heard : (struct stream_leader){.epoch = g->epoch, .node = g->leader_node};
}

static bool is_news(const struct stream *st, uint64_t epoch)
{
    const struct stream_leader known = stream_leader(st);
    return epoch > known.epoch || (epoch == known.epoch && known.node == 0);
}

void stream_stall_notice_leader(struct stream *st, const struct stream_packet *p)
{
    struct stream_service *s = st->service;
    if ((p->head.kind != PACKET_APPEND && p->head.kind != PACKET_RESET) || !is_news(st, p->head.epoch) ||
        !stream_node_is_stalled(s, s->config.node_id)) {
        return;
    }
    const struct stream_head_wire head = {
        .kind = PACKET_LEADER_HEARD, .stream = st->id, .epoch = p->head.epoch, .value = p->node};
    for (uint32_t worker = 0; worker < s->config.workers; worker++) {
        packet_send_head(s, (struct stream_address){.node = s->config.node_id, .worker = (uint8_t)worker},
                         &head);
    }
}

void stream_stall_leader_heard(struct stream_service *s, const struct stream_head_wire *head)
{
    struct stream *st = map_get(&s->streams, head->stream);
    if (st == NULL || !is_news(st, head->epoch)) {
        return;
    }
    st->heard = (struct stream_leader){.epoch = head->epoch, .node = (uint32_t)head->value};
    stream_reroute_clients(st);
}
