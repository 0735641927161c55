// SPDX-License-Identifier: Apache-2.0
// What the files of this folder share, for the records whose bytes the projection keeps (record.h).
#pragma once
#include "node/broker/copy/copy.h"
#include "node/broker/rules_internal.h"

bool copy_record_read(const struct copy_scope *s, struct meta_path path, struct buf *value);
// These two return false, and add nothing to the command, if the record is already as it should be.
bool copy_record_put(struct copy_sink *s, struct meta_path path, struct span value);
bool copy_record_remove(struct copy_sink *s, struct meta_path path);
// Returns the next value of the map, or NULL at its end.
void *copy_cursor_next(struct copy_cursor *at, const struct map *m);
bool copy_quota_check(enum quota_owner owner, struct span value, struct buf *why);
