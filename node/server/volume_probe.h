// SPDX-License-Identifier: Apache-2.0
// Measures the volumes of the metadata and the streams, where they are not the WAL's. Owner thread: worker 0.
#pragma once
#include "node/server/executor.h"

struct disk;

enum { PROBED_FOLDERS_MAX = 2 };

struct volume_probe {
    struct executor *thread;  // NULL if there is nothing to measure.
    struct disk *disk;
    struct {
        const char *name;
        uint64_t took_ns;  // Its latest probe.
    } folders[PROBED_FOLDERS_MAX];
    uint32_t count, current;  // The folders take turns.
    uint64_t ended_ns;
    bool is_under_way;  // The thread has the job and its result.
    struct job job;
    uint64_t result_ns;
};

// These two run on the main thread, before and after the workers.
MUST_USE enum rc volume_probe_start(struct volume_probe *p, const char *data_dir, struct disk *disk,
                                    const struct executor_config *thread);
void volume_probe_stop(struct volume_probe *p);

// Returns how long a sync takes on the slowest volume. It begins another probe `pause_ns` after the last.
uint64_t volume_probe_measure(struct volume_probe *p, uint64_t pause_ns, uint64_t now_ns);
uint64_t volume_probe_age_ns(const struct volume_probe *p);  // Of the probe under way, or 0.
void volume_probe_log(const struct volume_probe *p);
