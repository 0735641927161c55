// SPDX-License-Identifier: Apache-2.0
// Where an exported log begins (queue_export.h). Any thread.
#pragma once
#include "node/base/buf.h"

// Gives the offset of the first message among these parts, or else that of the log's end. Returns false if
// they say neither, or are not those of a log.
bool queue_export_first_offset(struct span parts, uint64_t *out);
