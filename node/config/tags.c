// SPDX-License-Identifier: Apache-2.0
// Looking up a tag of a node or cluster. The broker links this without the rest of the configuration.
#include "node/config/config.h"

const char *config_tag_find(const struct config_list *tags, struct span name)
{
    const char *value = NULL;
    for (uint32_t i = 0; i + 1 < tags->count; i += 2) {
        if (span_equal(span_str(tags->items[i]), name)) {
            value = tags->items[i + 1];
        }
    }
    return value;
}
