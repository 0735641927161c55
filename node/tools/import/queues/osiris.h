// SPDX-License-Identifier: Apache-2.0
// A stream as RabbitMQ's log library, Osiris, stores it. Damage is reported to the directory and passed over.
#pragma once
#include "node/tools/import/queues/reading.h"

typedef void osiris_part_fn(void *ctx, struct span part);  // It is borrowed for the call.

// Gives the stream as the parts that a backup holds. The last one has the next offset, the stored offsets and
// the publishers' sequences. With `is_clean`, RabbitMQ was stopped, so every chunk in the index must be
// there.
void osiris_read(struct reading *reading, const char *folder, bool is_clean, osiris_part_fn *each, void *ctx,
                 struct reading_counts *counts);
