// SPDX-License-Identifier: Apache-2.0
// The file `time`, with a recent time that a majority of the clocks has confirmed. After a full stop it shows
// which of two clocks has fallen behind. Owner thread: worker 0.
#pragma once
#include "consensus/wal/disk.h"
#include "node/base/exec.h"

struct saved_time {
    struct disk *disk;
    struct exec *thread;
    struct job job;
    bool is_writing;  // The next two belong to `thread` meanwhile.
    int64_t time_ms;  // Of the last write.
    enum rc rc;
};

// Blocks. Returns 0 if the file is absent, damaged or unreadable.
int64_t saved_time_read(struct disk *disk);
// Writes the file in the background if it is out of date.
void saved_time_update(struct saved_time *s, int64_t time_ms);
