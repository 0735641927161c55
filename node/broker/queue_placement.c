// SPDX-License-Identifier: Apache-2.0
// Chooses the nodes of a new queue (docs/queue-types.md, "Placement").
//
// A replicated queue gets the local node and then the running nodes with the fewest replicas. Its first
// leader is the local node or, with the "balanced" locator, the member that leads the fewest queues. A queue
// that is not replicated goes where such a leader would go if every node were a member.
#include "node/base/mem.h"
#include "node/broker/queue_parts.h"
#include <stdlib.h>

struct candidate {
    uint32_t node_id;
    bool is_local, is_alive, is_draining;
    uint32_t replicas;
    int64_t leads;
};

static int candidate_order(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    if (x->is_local != y->is_local) {
        return y->is_local - x->is_local;
    }
    if (x->is_alive != y->is_alive) {
        return y->is_alive - x->is_alive;
    }
    if (x->is_draining != y->is_draining) {
        return x->is_draining - y->is_draining;
    }
    if (x->replicas != y->replicas) {
        return x->replicas < y->replicas ? -1 : 1;
    }
    return (x->node_id > y->node_id) - (x->node_id < y->node_id);
}

// Fills `all` with every node of the cluster, the best candidate first. Returns how many there are.
static uint32_t list_candidates(struct broker *b, struct candidate *all)
{
    uint32_t count = 0, pos = 0;
    for (struct node *n; (n = map_next(&b->nodes, &pos, NULL, NULL));) {
        const uint32_t id = n->pub.node_id;
        const bool is_local = id == b->config.node_id;
        all[count++] = (struct candidate){.node_id = id,
                                          .is_local = is_local,
                                          .is_alive = is_local || host_node_is_alive(b->config.host, id),
                                          .is_draining = n->pub.is_draining,
                                          .replicas = node_replica_count(b, id),
                                          .leads = node_lead_count(b, id)};
    }
    qsort(all, count, sizeof(*all), candidate_order);
    return count;
}

// A node in maintenance mode is chosen only if there is no other.
static uint32_t choose_leader(const struct candidate *all, uint32_t count, bool is_balanced)
{
    uint32_t first = 0;
    for (uint32_t i = 1; i < count; i++) {
        const bool is_usable = all[i].is_alive && !all[i].is_draining;
        if (is_usable && (all[first].is_draining || (is_balanced && all[i].leads < all[first].leads))) {
            first = i;
        }
    }
    return first;
}

static uint32_t wanted_size(const struct broker *b, const struct queue_traits *traits,
                            const struct queue_settings *settings)
{
    uint32_t size = traits->starts_on_all_nodes ? LIMIT_VOTERS : b->config.quorum_initial_size;
    size = settings->initial_size > 0 ? settings->initial_size : size;
    return size > LIMIT_VOTERS ? LIMIT_VOTERS : size;
}

uint32_t queue_place(struct broker *b, enum queue_type type, const struct queue_settings *settings,
                     bool is_exclusive, uint32_t nodes[LIMIT_VOTERS])
{
    const struct queue_traits *traits = queue_type_traits(type);
    const bool is_balanced = settings->leader_locator == QUEUE_LOCATOR_DEFAULT
                                 ? b->config.is_leader_balanced
                                 : settings->leader_locator == QUEUE_LOCATOR_BALANCED;
    struct candidate *all = mem_alloc((map_count(&b->nodes) + 1) * sizeof(*all));
    uint32_t count = list_candidates(b, all);
    if (count > 0 && !queue_type_is_replicated(type)) {
        nodes[0] = is_exclusive ? b->config.node_id : all[choose_leader(all, count, is_balanced)].node_id;
        count = 1;
    } else {
        const uint32_t size = wanted_size(b, traits, settings);
        count = count > size ? size : count;
        const uint32_t first = choose_leader(all, count, is_balanced);
        for (uint32_t i = 0; i < count; i++) {
            nodes[i] = all[(i + first) % count].node_id;
        }
    }
    free(all);
    return count;
}
