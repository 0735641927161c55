// SPDX-License-Identifier: Apache-2.0
// Nodes on which a worker or the disk has stopped. Thread: the worker's.
#pragma once
#include <stdint.h>

struct queue_service;

bool queue_node_is_stalled(struct queue_service *q, uint32_t node);  // See queue_node_set_stalled.
// For how long the failure detector has suspected the node, or 0. It has been silent for somewhat longer.
uint64_t queue_node_suspected_ns(struct queue_service *q, uint32_t node);

// A leader on a stopped worker cannot say that it was replaced. This has the sessions of replicated queues on
// that node ask the other members.
void queue_sessions_leave_node(struct queue_service *q, uint32_t node);
