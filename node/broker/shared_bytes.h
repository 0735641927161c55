// SPDX-License-Identifier: Apache-2.0
// One copy of bytes that many objects have in common, such as the arguments of 100,000 queues.
// Owner thread: the broker's worker. The table is a map that was initialised with map_init_borrowed.
#pragma once
#include "node/base/map.h"

// Returns the table's copy, which stays until it has been released as often. Empty bytes take nothing.
struct span shared_bytes_hold(struct map *table, struct span bytes);
void shared_bytes_release(struct map *table, struct span held);
