// SPDX-License-Identifier: Apache-2.0
// How long one of a host's addresses may stay silent before the next is tried.
#pragma once
#include "node/base/minmax.h"

// This outlasts two lost SYN packets. The last address of a host gets all the time that is left.
enum { DIAL_SILENCE_MS = 3500 };

// The time for an address that is not the last, out of `left_ms` for all of them.
static inline uint32_t dial_share_ms(uint64_t left_ms)
{
    return (uint32_t)min_u64(left_ms / 2, DIAL_SILENCE_MS);
}
