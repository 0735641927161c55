// SPDX-License-Identifier: Apache-2.0
// Opens the tree that an earlier process has left on disk.
// Thread: any, but one call at a time in the process.
#pragma once
#include "metastore/tree.h"

// Returns what kv_lmdb_open does, or RC_CORRUPT if a row is damaged or missing. If only the structure around
// the rows is damaged, they move to a new generation. If that fails, nothing is lost and the call may be
// repeated. It never waits for room.
MUST_USE enum rc tree_open_stored(struct tree *t, const char *dir, uint64_t map_bytes);
// Closes the tree and its kv.
void tree_close_stored(struct tree *t);
