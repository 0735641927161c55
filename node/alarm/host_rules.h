// SPDX-License-Identifier: Apache-2.0
// Whether a host will do. The start, `warren --check-host` and doctor all ask these rules. Pure; any thread.
#pragma once
#include "node/alarm/descriptor_plan.h"
#include "node/alarm/host_facts.h"

enum { HOST_SPARE_THREADS = 4 };  // Wanted beyond the node's own, for lookups of names and for logins.

enum host_subject {
    HOST_OPEN_FILES,
    HOST_THREADS,
    HOST_FILE_SIZE,
    HOST_MEMORY_LIMIT,
    HOST_FILE_SYSTEM,
    HOST_INODES,
    HOST_SLOW_SYNC,
    HOST_SUBJECTS
};
extern const char *const host_subject_names[HOST_SUBJECTS];  // The names of doctor's checks.

// The texts are valid during the call that is given them.
struct host_finding {
    enum host_subject subject;
    bool is_critical;
    bool prevents_start;
    const char *problem;  // Whole sentences that name the node.
    const char *advice;
};

struct host_judge {
    const char *node;
    void (*report)(void *ctx, const struct host_finding *finding);
    void *ctx;
};

void host_judge_open_files(const struct host_judge *j, const struct descriptor_plan *plan,
                           uint32_t sockets_open);
// `needed` is 0 for a node that runs.
void host_judge_threads(const struct host_judge *j, uint32_t available, uint32_t needed);
void host_judge_file_size(const struct host_judge *j, uint64_t limit_bytes, uint64_t needed_bytes);
void host_judge_memory(const struct host_judge *j, uint64_t total_bytes, uint64_t watermark_bytes);
// With `needed_bytes` 0, a lack of space is left to the disk alarm.
void host_judge_volume(const struct host_judge *j, const struct volume_facts *v, uint64_t needed_bytes);
