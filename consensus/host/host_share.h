// SPDX-License-Identifier: Apache-2.0
// The share of a flooded group (docs/internals/sharing.md). Thread: the group's worker.
#pragma once
#include <stdbool.h>

struct group;

// Whether publishes should wait for the group's next commit, so that those of quiet groups do not queue up
// behind them. This is advice: no proposal is refused for it.
bool group_has_used_share(const struct group *g);
// The caller has no room for more waiting publishes. The group is not limited for a while.
void group_lift_share(struct group *g);
