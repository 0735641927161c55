// SPDX-License-Identifier: Apache-2.0
// The records of a set in Erlang's dets format, version 9.
#pragma once
#include "node/tools/import/files/import_dir.h"

typedef void dets_record_fn(void *ctx, const struct term *record);  // It is borrowed for the call.

// Gives the records in no particular order. A file that is absent has none. Failures are reported.
void dets_read(struct import_dir *dir, const char *path, dets_record_fn *each, void *ctx);
