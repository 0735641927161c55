// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/history/range.h"

json_t *history_ranges_json(const struct history_range *ranges)
{
    json_t *json = json_array();
    for (size_t g = 0; g < HISTORY_GROUPS; g++) {
        json_array_append_new(json, json_pack("[I, I, i]", (json_int_t)ranges[g].newest_ms,
                                              (json_int_t)ranges[g].step_ms, (int)ranges[g].count));
    }
    return json;
}

bool history_ranges_read(json_t *json, struct history_range *ranges)
{
    for (size_t g = 0; g < HISTORY_GROUPS; g++) {
        json_int_t newest_ms, step_ms, count;
        if (json_unpack(json_array_get(json, g), "[I, I, I]", &newest_ms, &step_ms, &count) != 0 ||
            newest_ms < 0 || newest_ms > INT64_MAX / 4 || step_ms < 0 ||
            step_ms > (json_int_t)SERIES_AGE_MAX_S * 1000 || count < 0 || count > RANGE_STEPS_MAX + 1) {
            return false;
        }
        ranges[g] = (struct history_range){newest_ms, step_ms, (uint32_t)count};
    }
    return true;
}

json_t *history_retention_json(void)
{
    return json_pack("{s:[i, i, i, i], s:[i, i], s:[]}", "global", 600, 3600, 28800, SERIES_AGE_MAX_S,
                     "basic", 600, 3600, "detailed");
}
