// SPDX-License-Identifier: Apache-2.0
// Sessions whose leader is on a worker that has stopped. Thread: the worker's.
#pragma once
#include <stdint.h>

struct queue_service;

// Such a leader cannot say that it was replaced. This has the sessions of replicated queues on that node ask
// the other members.
void queue_sessions_leave_node(struct queue_service *q, uint32_t node);
