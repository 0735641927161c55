// SPDX-License-Identifier: Apache-2.0
// This node's counters and resources under the names of the HTTP API, sampled at the start of every tick.
//
// The internal verb "local_totals" answers with {"message_stats": {...}, "churn_rates": {...}}, where each
// counter K has a K_details with its rate, and with the K_details of the "resources". Thread: worker 0.
#pragma once
#include "node/mgmt/history/fields.h"
#include "node/mgmt/operation.h"

enum { NODE_SETTLING_MS = SERIES_TICK_MS };  // The time that queues take to find their leaders.

void node_totals_start(struct mgmt *c);  // Once the node is a member.
void node_totals_stop(struct mgmt *c);   // After the workers have ended.
// Calls `done` later, when the current tick has its sample.
void node_totals_sample(struct mgmt *c, void (*done)(void *ctx), void *ctx);
// For how long every member has been running and in reach, less the time that queues take to find their
// leaders. Only the samples of that time are sure to have every node's part.
uint64_t node_totals_complete_ms(struct mgmt *c);
json_t *node_totals_absences(struct mgmt *c, int64_t now_ms);  // See absences_json.
typedef void node_series_fn(void *ctx, const struct history_fields *fields, const struct time_series *s,
                            const uint64_t *values);
void node_totals_each(struct mgmt *c, node_series_fn *each, void *ctx);

// Adds every number in `from` to the one at the same place in `to`, which gains what it lacks.
void totals_add(json_t *to, json_t *from);
