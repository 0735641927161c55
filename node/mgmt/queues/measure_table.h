// SPDX-License-Identifier: Apache-2.0
// The measures (node/queue/queue_measure.h) of the queues that a listing shows, fetched from their leaders.
// Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"
#include "node/queue/queue_measure.h"

struct measure_table;
struct measure_table *measure_table_create(struct mgmt_request *r, uint64_t wanted);
void measure_table_add(struct measure_table *t, const struct broker_queue *q, uint32_t leader_node);
// Asks for all that were added. `done` is called later, and by the request's deadline.
void measure_table_fetch(struct measure_table *t, void (*done)(void *ctx), void *ctx);
// Nothing is known of a queue whose leader has not answered. `t` may be NULL.
void measure_table_get(const struct measure_table *t, uint64_t group, struct queue_measures *out);
void measure_table_destroy(struct measure_table *t);  // Accepts NULL.
