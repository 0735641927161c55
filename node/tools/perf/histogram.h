// SPDX-License-Identifier: Apache-2.0
// A histogram of latencies, logarithmic in microseconds with 64 steps per doubling.
#pragma once
#include <stdint.h>

enum { HISTOGRAM_BUCKETS = 64 * 64 };

struct histogram {
    uint64_t count[HISTOGRAM_BUCKETS];
    uint64_t max_us, total;
};

void histogram_add(struct histogram *h, uint64_t ns);
double histogram_quantile_ms(const struct histogram *h, double q);  // 0 if it is empty.
