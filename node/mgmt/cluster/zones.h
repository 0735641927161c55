// SPDX-License-Identifier: Apache-2.0
// What the loss of each zone would stop, in addition to the nodes that are down now. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// A new array with an object for each zone: its `name`, its `nodes`, `loss_stops_metadata`, and `loss_stops`,
// which has the `count` of the queues that would stop and the first of these `queues`.
// `loss_stops_replicated` is the same without the queues that live on one node. No queue is counted yet.
json_t *zones_create(struct mgmt *c);
void zones_add_queue(struct mgmt *c, json_t *zones, struct span vhost, const struct broker_queue *q);

// A set of queues as the cluster map shows it: their number, and the names of the first few.
json_t *queue_set_create(void);
void queue_set_add(json_t *set, struct span vhost, const struct broker_queue *q);
