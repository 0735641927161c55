// SPDX-License-Identifier: Apache-2.0
// Which confirmed messages would go with a node's disk. Thread: the broker's.
#pragma once
#include <stdbool.h>
#include <stdint.h>

struct broker;
struct broker_queue;

// Whether the queue is durable, has a replica on that node, and has no complete replica on any other member
// of the cluster. Such a member need not be running.
bool broker_queue_is_only_on(struct broker *b, const struct broker_queue *q, uint32_t node_id);
