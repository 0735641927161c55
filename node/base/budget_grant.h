// SPDX-License-Identifier: Apache-2.0
// Memory for output that is set aside for a large delivery, from when its receiver agrees to take it until it
// has arrived. Owner thread: the worker's.
#pragma once
#include "node/base/budget.h"

// If the receiver has paused meanwhile, its `takes` is asked with this in place of the size. It should agree
// wherever it can, because a connection can spill the delivery to disk and a queue cannot.
#define BUDGET_GRANTED UINT64_MAX

static inline void budget_grant(struct budget *b, uint64_t bytes)
{
    budget_charge(b, BUDGET_OUTPUT, bytes);
    b->reserve_used[budget_size_class(bytes)] += bytes;
}

static inline void budget_end_grant(struct budget *b, uint64_t bytes)
{
    budget_release(b, BUDGET_OUTPUT, bytes);
    b->reserve_used[budget_size_class(bytes)] -= bytes;
}
