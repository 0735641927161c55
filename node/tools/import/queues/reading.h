// SPDX-License-Identifier: Apache-2.0
// What the readers of queues and streams share with their caller.
#pragma once
#include "node/tools/import/files/import_dir.h"

struct reading {
    struct import_dir *dir;
    const char *scratch_folder;
    int64_t now_ms;      // Remaining TTLs count from this time.
    struct buf failure;  // A problem outside RabbitMQ's files. Once it is set, the readers stop.
    // Is told of each piece of RabbitMQ's files that has been read. It may be NULL.
    void (*advanced)(void *ctx, uint64_t bytes);
    void *ctx;
};

struct reading_counts {
    uint64_t messages;
    uint64_t bytes;      // Of their bodies, or of a stream's entries.
    uint64_t expired;    // They are among `messages`, and expire as soon as they are first in the queue.
    uint64_t transient;  // They are left out, as at any restart.
    uint64_t dropped;    // They are in the index, but their content is missing or damaged.
};

static inline void reading_advance(const struct reading *r, uint64_t bytes)
{
    if (r->advanced) {
        r->advanced(r->ctx, bytes);
    }
}
