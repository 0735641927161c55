// SPDX-License-Identifier: Apache-2.0
// The times for which a request wants samples. Any thread.
#pragma once
#include "node/mgmt/history/fields.h"

enum {
    RANGE_STEPS_MAX = 500,        // Of one range, as in RabbitMQ. It has one more sample than steps.
    ANSWER_SAMPLES_MAX = 100000,  // In one HTTP answer, whose JSON values then take about 40 MB.
};

// Sample i has the time newest_ms - i * step_ms on the wall clock.
struct history_range {
    int64_t newest_ms, step_ms;
    uint32_t count;  // 0: no samples are wanted.
};

// Both take one range for each enum history_group.
json_t *history_ranges_json(const struct history_range *ranges);
MUST_USE bool history_ranges_read(json_t *json, struct history_range *ranges);  // False if one is not valid.

// The overview's sample_retention_policies: the ages, in seconds, at which a series becomes coarser or ends.
json_t *history_retention_json(void);
