// SPDX-License-Identifier: Apache-2.0
// The share of a flooded group (docs/internals/sharing.md). Thread: the group's worker.
#pragma once
#include <stdint.h>

struct group;
struct host;

// A quiet group waits for about one and a half of the flood's commits.
enum { HOST_FLOOD_DELAY_PERCENT = 165 };

// How long a flood's commits may take, as a percentage of their time with the smallest window. With 0, the
// floods that this host leads have no window.
void host_set_flood_delay(struct host *h, uint32_t percent);

// The publish that comes next is part of a flood, however little of that goes to this group.
void group_note_flood(struct group *g);
// Whether publishes should wait, so that those of quiet groups do not queue up behind them. This is advice:
// no proposal is refused for it.
bool group_has_used_share(const struct group *g);
// Puts the group in the line of its flood. Returns false if that is not what it has to wait for.
bool group_await_share(struct group *g);
// Gives the groups in those lines their turns while there is room. `serve` proposes until
// group_has_used_share.
typedef void host_share_fn(void *ctx, uint64_t group);
void host_share_serve(struct host *h, host_share_fn *serve, void *ctx);
uint64_t host_share_due(const struct host *h);  // When to call it, unless a commit comes first.
// The caller has no room for more waiting publishes. The group's flood is not limited for a while.
void group_lift_share(struct group *g);
