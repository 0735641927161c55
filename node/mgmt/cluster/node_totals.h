// SPDX-License-Identifier: Apache-2.0
// This node's counters under the names of the HTTP API, with their rates over the last five seconds.
//
// The internal verb "local_totals" answers with them: {"message_stats": {...}, "churn_rates": {...}}, where
// each counter K has a K_details with its rate. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

void node_totals_start(struct mgmt *c);  // Once the node is a member.
void node_totals_stop(struct mgmt *c);   // After the workers have ended.
// Adds every number in `from` to the one at the same place in `to`, which gains what it lacks.
void totals_add(json_t *to, json_t *from);
// Adds to a counter and its rate.
void totals_count(json_t *to, const char *key, json_int_t total, double rate);
