// SPDX-License-Identifier: Apache-2.0
// What a policy with ha-mode means for a queue in this cluster (docs/reference/mirroring.md). Thread: the
// broker's.
#pragma once
#include "node/broker/placement/planner.h"
#include "node/broker/queues.h"
#include "node/queue/policy/policy_mirrors.h"

// For a queue that need not exist yet. The result is valid until the end of the turn.
struct mirrors vhost_queue_mirrors(struct broker_vhost *v, enum queue_type type, struct span name);
// As in RabbitMQ, an exclusive queue has none.
struct mirrors broker_queue_mirrors(const struct broker_queue *q);
// The nodes that ha-params names. A name that no node has stands for the only node on its host, if there is
// one.
struct planner_wish broker_mirror_nodes(struct broker *b, struct mirrors mirrors);
// Whether the member at this position of the record has caught up and votes.
bool broker_mirror_is_synchronised(const struct broker_queue *q, uint32_t position);
