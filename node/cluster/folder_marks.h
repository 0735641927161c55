// SPDX-License-Identifier: Apache-2.0
// The mark with the store's id in each folder that can be a volume of its own: wal/, seg/, meta/ and
// streams/. It tells a volume that is not mounted from one that is empty (decision 36). Thread: the one that
// starts the node.
#pragma once
#include "node/cluster/cluster.h"

// Only reads. Returns RC_CONFLICT, with advice in `error`, if a member's folder is missing or is not its own.
// Errors of the disk are returned as they are.
MUST_USE enum rc folder_marks_check(struct cluster *n, struct buf *error);
// The same after the store has been judged as lost. Without marks, only that shows that seg/ was not always
// empty.
MUST_USE enum rc folder_marks_check_segments(struct cluster *n, struct buf *error);
// The same for a node that is replacing itself, and may have no identity. It comes before its data is
// removed.
MUST_USE enum rc folder_marks_check_replacement(struct cluster *n, struct buf *error);
// Makes the folders and the marks that are missing.
MUST_USE enum rc folder_marks_write(struct disk *d, const uint8_t *store_id);
