// SPDX-License-Identifier: Apache-2.0
// The option --replicas of the verb rebalance. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

// Spreads the replicas of the queues of `type` that the request's patterns match, and then their leaders.
void rebalance_replicas(struct mgmt_request *r, const char *type);
