// SPDX-License-Identifier: Apache-2.0
// A state machine has a table with the states to which each state may move.
#pragma once
#include <stdint.h>

#define MOVE_TO(state) (UINT32_C(1) << (state))

static inline bool move_is_allowed(const uint32_t *table, unsigned from, unsigned to)
{
    return (table[from] & MOVE_TO(to)) != 0;
}
