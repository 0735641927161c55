// SPDX-License-Identifier: Apache-2.0
#include "node/base/feature.h"
#include <assert.h>

#define FEATURE(name, level, refusal)                                                                        \
    static_assert((level) > CLUSTER_LEVEL_FIRST && (level) <= CLUSTER_LEVEL_OWN, "the level of " #name);
#include "node/base/features.def"
#undef FEATURE

const char *feature_refusal(enum feature feature)
{
    static const char *const refusals[] = {
#define FEATURE(name, level, refusal) [FEATURE_##name] = (refusal),
#include "node/base/features.def"
#undef FEATURE
    };
    assert(feature != FEATURE_NONE);
    return refusals[feature];
}
