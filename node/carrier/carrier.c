// SPDX-License-Identifier: Apache-2.0
// A carrier and its links.
#include "node/carrier/carrier_internal.h"
#include <stdlib.h>

void carrier_init(struct carrier *c, const struct carrier_service *service, struct net *net,
                  struct budget *budget, uint32_t worker)
{
    assert(service->part_bytes > 0);
    assert(service->keeps_payloads || service->headroom == 0);
    *c = (struct carrier){.service = service, .net = net, .budget = budget, .worker = worker};
    map_init_u64(&c->links);
    list_init(&c->all_links);
    list_init(&c->sent);
    list_init(&c->sent_before);
    pb_arena_init(&c->arena);
}

void carrier_deinit(struct carrier *c)
{
    for (struct carrier_link *link; (link = carrier_next_link(c, NULL)) != NULL;) {
        carrier_disconnected(link, UINT64_MAX);
        carrier_node_gone(c, link->node);
        list_remove(&link->in_carrier);
        free(map_remove(&c->links, link->node));
    }
    map_deinit(&c->links);
    carrier_release_all(c, &c->sent_before);
    carrier_release_all(c, &c->sent);
    pb_arena_deinit(&c->arena);
    buf_deinit(&c->scratch);
}

struct carrier_link *carrier_find_link(const struct carrier *c, uint32_t node)
{
    return map_get(&c->links, node);
}

struct carrier_link *carrier_link(struct carrier *c, uint32_t node)
{
    struct carrier_link *link = carrier_find_link(c, node);
    if (link != NULL) {
        return link;
    }
    link = mem_alloc(sizeof(*link));
    *link = (struct carrier_link){.carrier = c, .node = node, .next_run = 1};
    list_init(&link->packets);
    list_init(&link->runs);
    list_init(&link->paused);
    for (uint32_t i = 0; i < FRAME_WORKERS_MAX; i++) {
        list_init(&link->inflows[i].runs);
        link->inflows[i].packet.headroom = c->service->headroom;
    }
    map_put(&c->links, node, link);
    list_add_tail(&c->all_links, &link->in_carrier);
    return link;
}

void carrier_reset(struct carrier *c, uint32_t node, uint64_t now_ns)
{
    struct carrier_link *link = carrier_find_link(c, node);
    if (link == NULL) {
        return;
    }
    carrier_disconnected(link, now_ns);
    link->next_run = ((link->next_run >> 32) + 1) << 32 | 1;
    link->owes_notice = link->has_sent_parts;
    link->run_sent = link->run_taken = link->stuck_since_ns = 0;
    // The last acknowledgements may have been lost with the connection.
    for (uint32_t i = 0; i < FRAME_WORKERS_MAX; i++) {
        link->inflows[i].owes_answer = link->inflows[i].taken > 0;
        c->owes_answers |= link->inflows[i].owes_answer;
    }
}
