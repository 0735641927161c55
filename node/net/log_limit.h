// SPDX-License-Identifier: Apache-2.0
// Bounds the rate of log lines that strangers can cause.
#pragma once
#include "node/base/log.h"

enum { LOG_LIMIT_LINES = 20, LOG_LIMIT_PERIOD_S = 10 };

struct log_limit {
    uint64_t period_end_ns;
    uint32_t lines;  // Asked for in this period.
};

// Returns whether one more line may be written now.
static inline bool log_limit_allows(struct log_limit *limit, uint64_t now_ns)
{
    if (now_ns >= limit->period_end_ns) {
        *limit = (struct log_limit){.period_end_ns = now_ns + LOG_LIMIT_PERIOD_S * 1000000000ULL};
    }
    if (++limit->lines == LOG_LIMIT_LINES + 1) {
        log_warning("further refused connections are not logged for up to %d s", LOG_LIMIT_PERIOD_S);
    }
    return limit->lines <= LOG_LIMIT_LINES;
}
