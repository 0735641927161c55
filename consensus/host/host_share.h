// SPDX-License-Identifier: Apache-2.0
// The share of a flooded group (docs/internals/sharing.md). Thread: the group's worker.
#pragma once
#include <stdbool.h>
#include <stdint.h>

struct group;
struct host;

// A quiet group waits for about one and a half of the flood's commits.
enum { HOST_FLOOD_DELAY_PERCENT = 165 };

// How long a flood's commits may take, as a percentage of their time with the smallest window. With 0, the
// floods that this host leads have no window.
void host_set_flood_delay(struct host *h, uint32_t percent);

// Whether publishes should wait for the group's next commit, so that those of quiet groups do not queue up
// behind them. This is advice: no proposal is refused for it.
bool group_has_used_share(const struct group *g);
// The caller has no room for more waiting publishes. The group is not limited for a while.
void group_lift_share(struct group *g);
