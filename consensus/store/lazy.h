// SPDX-License-Identifier: Apache-2.0
// What the rest of the store needs to know about lazy entries (lazy.c). Owner thread: the worker's.
#pragma once
#include "consensus/store/core.h"

// Called at the end of each turn, before the turn's records are submitted. Frees memory if it is time to.
void lazy_turn(struct store_worker *w);
// Called when the worker becomes idle. Gives back the memory of dead entries.
void lazy_rest(struct store_worker *w);
void lazy_forget(struct glog *g);  // The log has no lazy entries any more, or is about to be freed.

// A snapshot at `index` with this live set is about to be written. Returns true if it bridges lazy entries:
// the live ones have been appended to `records` and must go into the snapshot's segment. Otherwise every
// entry up to `index` is on its way to the WAL.
bool lazy_plan_snapshot(struct glog *g, uint64_t index, struct span live, struct buf *records);
// The snapshot that bridges lazy entries has become the current one.
void lazy_bridged(struct glog *g);
