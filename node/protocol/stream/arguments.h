// SPDX-License-Identifier: Apache-2.0
// The arguments of a new stream as the stream protocol has them: without the "x-", and every value as text.
#pragma once
#include "node/base/buf.h"

// The name of a known argument as a queue has it, with the "x-". Returns NULL behind the last one.
const char *stream_argument_at(size_t number);
// Finds that name for a key of the protocol. Returns NULL if it is unknown.
const char *stream_argument_find(struct span key);
// Appends a known argument to a field table. A value that should be a number but is none stays a string,
// which the broker then refuses.
void stream_argument_put(struct buf *table, const char *name, struct span value);
