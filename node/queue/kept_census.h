// SPDX-License-Identifier: Apache-2.0
// How much some queues keep, by age, and which of it has to go to free a given amount. Censuses can be added,
// so queues on any workers and nodes give way together, the oldest messages first. Pure; any thread.
#pragma once
#include <stdint.h>

enum kept_unit { KEPT_BYTES, KEPT_MESSAGES };
enum { KEPT_UNITS = KEPT_MESSAGES + 1, KEPT_AGE_CLASSES = 28, KEPT_SHARE_ALL = 1 << 16 };

struct kept_census {
    int64_t at_ms;  // The cluster's time from which the ages count.
    uint64_t amounts[KEPT_UNITS][KEPT_AGE_CLASSES];
};

// All that is older than one class of age goes, and a share of that class.
struct kept_cut {
    int64_t at_ms;
    uint32_t age_class;
    uint32_t share;  // In parts of KEPT_SHARE_ALL. 0: nothing goes at all.
};

// The messages of this class and the older ones left before the time that it returns. Each class reaches back
// twice as far as the one before. The first has no youngest age, and the last no oldest.
int64_t kept_class_end_ms(int64_t at_ms, uint32_t age_class);
void kept_census_add(struct kept_census *to, const struct kept_census *from);
uint64_t kept_census_total(const struct kept_census *c, enum kept_unit unit);
// The cut that frees so much of each unit, or everything if the census has less.
struct kept_cut kept_census_cut(const struct kept_census *c, const uint64_t excess[KEPT_UNITS]);
