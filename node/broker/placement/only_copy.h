// SPDX-License-Identifier: Apache-2.0
// Which confirmed messages would go with a node's disk. Thread: the broker's.
#pragma once
#include <stdint.h>

struct broker;
struct broker_queue;

// Whether the queue is durable, and that node's replica may have the only copy of a confirmed message. That
// is so if no other voter is left, or if it would complete a majority of lost voters. A member of the cluster
// that is only down is not lost.
bool broker_queue_is_only_on(struct broker *b, const struct broker_queue *q, uint32_t node_id);
