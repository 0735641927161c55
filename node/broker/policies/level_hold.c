// SPDX-License-Identifier: Apache-2.0
#include "node/broker/policies/level_hold.h"
#include "node/base/feature.h"
#include "node/broker/internal.h"
#include "node/broker/policies/parameters.h"

bool broker_level_is_held(struct broker *b)
{
    return b->level_hold_version != 0 && !json_is_false(broker_parameter_find(b, LEVEL_HOLD_PARAMETER));
}

void broker_level_hold_require(struct broker *b, struct meta_command *c)
{
    const struct meta_path path = path_parameter(span_str(LEVEL_HOLD_PARAMETER));
    meta_require(c, &path, b->level_hold_version != 0 ? META_IF_VERSION : META_IF_ABSENT,
                 b->level_hold_version);
}

void broker_level_explain(struct broker *b, struct buf *why)
{
    if (broker_level_is_held(b)) {
        buf_printf(why, " while the parameter " LEVEL_HOLD_PARAMETER " holds the cluster at level %u",
                   broker_level(b));
    } else {
        buf_printf(why, FEATURE_UNTIL_UPGRADED);
    }
}

void broker_feature_explain(struct broker *b, enum feature feature, struct buf *why)
{
    buf_printf(why, "%s", feature_refusal(feature));
    broker_level_explain(b, why);
}
