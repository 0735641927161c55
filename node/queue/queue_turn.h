// SPDX-License-Identifier: Apache-2.0
// The two halves of queue_service_turn, for a worker that serves its queues before and after host_turn. It
// runs the timers once, and asks queue_service_next at the end of its turn.
#pragma once

struct queue_service;

// Acts on the clocks and deadlines. What it finds is served by the next queue_service_work. Returns whether
// commands may be waiting, so that this should run before host_turn as well as after it.
bool queue_service_timers(struct queue_service *q);
// Proposes, answers and delivers. Returns true if a host_turn must follow.
bool queue_service_work(struct queue_service *q);
