// SPDX-License-Identifier: Apache-2.0
// The nodes of the cluster, as the metadata store records them.
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/broker.h"

// The nodes of the cluster.
struct broker_node {
    struct span name, store_id, address;
    uint32_t node_id;
    uint64_t replica_id;  // In the metadata group.
    uint64_t version;     // Of the record.
    bool is_draining;     // In maintenance mode: it leads no queue.
    bool is_leaving;      // It is being decommissioned, so it gets no new replica.
    struct span zone;     // Empty if it has none.
    const uint32_t
        *former_ids;  // Node ids this name had before its disk was lost, oldest first: retired for ever.
    uint32_t former_ids_count;
};
void broker_node_each(struct broker *b, void (*each)(void *ctx, const struct broker_node *n), void *ctx);
const struct broker_node *broker_node_find(struct broker *b, struct span name);
const struct broker_node *broker_node_by_id(struct broker *b, uint32_t node_id);
// The node that took the place of a retired node id (same name, new disk, new ids), or NULL: the id is in
// use, was forgotten, or is unknown. A queue with a member on the retired id gets a new replica, with a new
// replica id, on this node.
const struct broker_node *broker_node_successor(struct broker *b, uint32_t retired_id);
// The id was given in what this worker has seen, and no node has it any more: it never comes back. False for
// one whose record may only not have come here yet (law 3).
bool broker_node_is_retired(struct broker *b, uint32_t node_id);
// Command that makes a joining node known; the store gives it node and replica ids (node_id = low 32 bits of
// the first id).
void broker_node_put(struct broker *b, struct span name, struct span store_id, struct span address,
                     broker_done_fn *done, void *ctx);
// The node of this name came back with another disk (law 2): one command gives it new ids and retires the old
// ones, if its record still has that version (else RC_CONFLICT; RC_NOT_FOUND without one).
void broker_node_replace(struct broker *b, const struct broker_node *known, struct span store_id,
                         struct span address, broker_done_fn *done, void *ctx);
// Marks a node as in maintenance mode, or not.
void broker_node_maintenance(struct broker *b, struct span name, bool is_draining, broker_done_fn *done,
                             void *ctx);
// Records a node's zone, which may be empty.
void broker_node_set_zone(struct broker *b, struct span name, const char *zone, broker_done_fn *done,
                          void *ctx);
// Begins or cancels the decommissioning of a node.
void broker_node_set_leaving(struct broker *b, const struct broker_node *n, bool is_leaving,
                             broker_done_fn *done, void *ctx);
// Whether a node of this name was decommissioned, and none has joined under it since.
bool broker_node_has_left(struct broker *b, struct span name);
// Who leads how many queues, for those that are declared "balanced": what the records name first, and what
// has moved since, which each node says of itself (beats). Records tell of new queues at once, so that many
// declared between two beats spread.
int32_t broker_leads_moved(const struct broker *b, uint32_t leading);  // Of this node, which leads so many.
bool broker_leads_told(struct broker *b, uint32_t node_id,
                       int32_t moved);  // True: it was another number before.
// Forgets a node: deletes its record if that has this version (else RC_CONFLICT; RC_NOT_FOUND without one).
// Its ids are never given again.
void broker_node_delete(struct broker *b, struct span name, uint64_t version, broker_done_fn *done,
                        void *ctx);
