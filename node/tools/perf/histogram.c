// SPDX-License-Identifier: Apache-2.0
#include "node/tools/perf/histogram.h"

void histogram_add(struct histogram *h, uint64_t ns)
{
    const uint64_t us = ns / 1000;
    uint64_t at = us;
    if (us >= 64) {
        const uint64_t power = 63 - (uint64_t)__builtin_clzll(us);
        at = (power - 5) * 64 + ((us >> (power - 6)) & 63);
    }
    h->count[at < HISTOGRAM_BUCKETS ? at : HISTOGRAM_BUCKETS - 1]++;
    h->total++;
    h->max_us = us > h->max_us ? us : h->max_us;
}

double histogram_quantile_ms(const struct histogram *h, double q)
{
    uint64_t below = 0;
    for (uint64_t i = 0; i < HISTOGRAM_BUCKETS && h->total > 0; i++) {
        below += h->count[i];
        if ((double)below >= q * (double)h->total) {
            const uint64_t power = i / 64 + 5;
            const uint64_t us = i < 64 ? i : ((uint64_t)1 << power) + ((i & 63) << (power - 6));
            return (double)us / 1000.0;
        }
    }
    return 0;
}
