// SPDX-License-Identifier: Apache-2.0
// Runs the planner on the node that leads the metadata store. Only files of node/broker include this.
// Thread: the broker's worker. On any worker but the first, nothing is planned.
#pragma once
#include "node/broker/placement/queue_plan.h"

void repair_init(struct broker *b);
void repair_deinit(struct broker *b);
uint64_t repair_turn(struct broker *b, uint64_t now);  // Returns when it wants to run again.
// A node came up, went down, joined or left, or its record changed.
void repair_nodes_changed(struct broker *b);
// The queue appeared or its record changed. With `has_new_settings` its target size may have risen.
void repair_queue_changed(struct broker *b, struct queue *q, bool has_new_settings);
void repair_queue_gone(struct broker *b, const struct queue *q);
// Adds the moves that are under way to the nodes' counts.
void repair_count_copies(struct broker *b, struct planner_cluster *c);

// replicas.c
// As broker_planner_cluster, but without the moves that are under way.
void planner_cluster_of_records(struct broker *b, struct planner_cluster *out);
// The size that a queue grows to by itself; 0 if it only keeps its places.
uint32_t queue_target_size(const struct broker *b, const struct queue *q, bool is_reconciling);
// The default_size for the record of a new queue that has been placed on so many nodes, or 0.
uint32_t queue_size_to_reach(const struct broker *b, enum queue_type type,
                             const struct queue_settings *settings, uint32_t placed);

// recovery.c
bool queue_needs_recovery(struct broker *b, const struct queue *q);
