// SPDX-License-Identifier: Apache-2.0
// Exponential backoff: a delay that doubles with each failure, up to a limit. Any unit of time will do.
#pragma once
#include <stdint.h>

// The delay that follows `last`, which is 0 before the first failure.
static inline uint64_t backoff_next(uint64_t last, uint64_t first, uint64_t max)
{
    if (last == 0) {
        return first;
    }
    return last > max / 2 ? max : 2 * last;
}

// The delay when `failures` earlier ones have been waited out. It doubles at most `doublings_max` times.
static inline uint64_t backoff_after(uint32_t failures, uint64_t first, uint32_t doublings_max)
{
    return first << (failures < doublings_max ? failures : doublings_max);
}
