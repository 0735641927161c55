// SPDX-License-Identifier: Apache-2.0
// A lasting record that a log has lost chunks, for an owner that can get them from outside the cluster.
//
// A loss is a chunk that was given up, or chunks before an only replica's last checkpoint that recovery does
// not find. Later ones cannot be told from a torn write. Thread: as in chunklog.h.
#pragma once

struct chunklog;

// An earlier run's record is read only if this is set in the turn of chunklog_open.
void chunklog_set_records_loss(struct chunklog *log, bool records_loss);
bool chunklog_has_recorded_loss(const struct chunklog *log);
