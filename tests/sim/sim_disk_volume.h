// SPDX-License-Identifier: Apache-2.0
// The simulated disk (sim_disk.h) as its machine and an administrator see it.
#pragma once
#include "tests/sim/sim_disk.h"

struct sim_disk_status {
    bool is_dir;
    uint32_t names;
    uint64_t bytes;
};
bool sim_disk_status(const struct sim_disk *s, const char *path, struct sim_disk_status *out);

// A hash of all names, sizes and bytes.
uint64_t sim_disk_digest(const struct sim_disk *s);
void sim_disk_sync_all(struct sim_disk *s);

// Syncs everything, and takes a top-level folder away with all below it. Only one can be away at a time.
void sim_disk_unmount(struct sim_disk *s, const char *folder, bool leaves_mount_point);
// Brings it back. What was written in its place is gone.
void sim_disk_mount(struct sim_disk *s, const char *folder);

// Flips one bit of a random byte that is not zero, in a file whose path begins with `prefix`. Returns that
// path, or NULL if it finds no such byte.
const char *sim_disk_flip_any(struct sim_disk *s, const char *prefix, struct rng *rng, uint64_t *offset);
