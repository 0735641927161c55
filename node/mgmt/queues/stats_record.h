// SPDX-License-Identifier: Apache-2.0
// The records in which nodes exchange the figures of queues. Pure; any thread.
//
// A record is a sequence of varints: the group, a set of ids shifted left by one with the low bit set by a
// leader, and one value for each id. Values of zero are left out.
#pragma once
#include "node/queue/figures.h"

stat_set stats_record_ids(stat_set stats);  // The ids of these figures.
// `values` has QUEUE_STATS elements in both functions.
void stats_record_put(struct buf *out, uint64_t group, bool is_leader, const uint64_t *values,
                      stat_set wanted_ids);
// `values` may be NULL. Returns whether the record is a leader's.
bool stats_record_read(struct reader *r, uint64_t *group, uint64_t *values);
