// SPDX-License-Identifier: Apache-2.0
// What needs a cluster level (level.h) has a name, and code asks for it by that name (decision 38). Only the
// table in features.def and the decoders know the numbers. Any thread.
#pragma once
#include "node/base/level.h"
#include <stdint.h>

enum feature {
    FEATURE_NONE,  // For a row of another table that needs no level. It is always enabled.
#define FEATURE(name, level, refusal) FEATURE_##name,
#include "node/base/features.def"
#undef FEATURE
};

static inline uint32_t feature_level(enum feature feature)
{
    static const uint8_t levels[] = {
#define FEATURE(name, level, refusal) [FEATURE_##name] = (level),
#include "node/base/features.def"
#undef FEATURE
    };
    return levels[feature];
}

// `level` is the cluster's as the caller's layer knows it, such as broker_level or queue_service_level. A
// state machine passes the level of the command that it applies.
static inline bool feature_is_enabled(enum feature feature, uint32_t level)
{
    return level >= feature_level(feature);
}

// The start of a refusal, such as "quotas are not available". FEATURE_UNTIL_UPGRADED completes it, and
// broker_feature_explain also considers a level that is held.
const char *feature_refusal(enum feature feature);
#define FEATURE_UNTIL_UPGRADED " until every node of the cluster runs this version of Warren"
