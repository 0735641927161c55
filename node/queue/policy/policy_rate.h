// SPDX-License-Identifier: Apache-2.0
// The keys delivery-rate and delivery-rate-period. They count only as a pair, from one and the same source.
// Like policy.h, this is pure and may run on any thread.
#pragma once
#include "node/queue/policy/policy.h"

#define POLICY_RATE "delivery-rate"
#define POLICY_RATE_PERIOD "delivery-rate-period"

// A policy's pair wins over the arguments. An operator policy's applies if it is slower than that.
void policy_rate_resolve(const struct policy_sources *sources, struct queue_rules *out);
// Returns the definition whose pair belongs into the effective one.
struct span policy_rate_source(struct span definition, struct span operator_definition);

bool policy_rate_lacks_argument(struct span arguments);  // They have a period and no rate.
// After policy_check_definition: checks that a period has a rate, and that a rate can apply to one of
// `types`, where bit i stands for the queue type i. If not, returns false and appends the reason to `why`.
MUST_USE bool policy_rate_check_definition(unsigned types, struct span definition, struct buf *why);
