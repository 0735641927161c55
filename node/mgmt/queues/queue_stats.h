// SPDX-License-Identifier: Apache-2.0
// The numbers of all queues, collected with one request per node.
//
// A queue's leader knows its length and its drops. Every node knows what its own clients did with it. Queues
// for which no node answers as leader are then asked one by one: streams, and queues in an election.
#pragma once
#include "node/mgmt/operation.h"
#include "node/queue/figures.h"

struct queue_stats {
    uint32_t leader_node;  // 0: no leader answered, and only the flows are known.
    uint64_t values[QUEUE_STATS];
};

struct queue_stats_wanted {
    stat_set mask;   // The others may be 0 in the result.
    uint64_t group;  // Only this queue; 0 means all that the request covers.
    bool is_local;   // Asks only this node.
    uint32_t window_ms;
};

struct queue_stats_table;
// `done` is given the table, later and by the request's deadline.
typedef void queue_stats_fn(void *ctx, struct queue_stats_table *table);
void queue_stats_collect(struct mgmt_request *r, const struct queue_stats_wanted *wanted,
                         queue_stats_fn *done, void *ctx);
void queue_stats_get(const struct queue_stats_table *table, uint64_t group, struct queue_stats *out);
json_t *queue_stats_missing_nodes(const struct queue_stats_table *table);  // A borrowed array of names.
void queue_stats_destroy(struct queue_stats_table *table);

// Whether as many of the queue's voters as its engine needs are on nodes that this one can reach.
bool queue_has_majority_up(struct mgmt *c, const struct broker_queue *q);
// Whether that would still hold if one more node were down. The id 0 names none.
bool queue_has_majority_without(struct mgmt *c, const struct broker_queue *q, uint32_t node_id);
// Whether it would hold if any two more nodes were down.
bool queue_survives_two_losses(struct mgmt *c, const struct broker_queue *q);
