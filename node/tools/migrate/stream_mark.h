// SPDX-License-Identifier: Apache-2.0
// A message that is copied from a stream of Warren's to the other broker gets a header with that stream's id
// and its offset there. The copy resumes by it, and a later move to Warren passes over such messages.
#pragma once
#include "node/tools/migrate/migration.h"

#define STREAM_MARK "x-warren-origin"

// Gives the object of unload_extent (node/mgmt/streams/unload_stream.c). Returns an error answer or NULL.
json_t *stream_extent(struct migration *m, const char *vhost, const char *name, json_t **extent);
// Appends the properties with the mark in place of x-stream-offset.
void stream_mark_put(struct buf *to, struct span properties, json_t *extent, uint64_t offset);
// Returns the offset, or -1 unless the message has a mark of this stream. `extent` may be NULL.
int64_t stream_mark_read(struct span properties, json_t *extent);
