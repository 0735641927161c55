// SPDX-License-Identifier: Apache-2.0
// A folder of the data directory on a volume of its own, which can be slow by itself.
#pragma once
#include <stdint.h>

struct world;

void world_mount_volume(struct world *w, const char *folder);  // On every node. Only within `create`.
void world_slow_volume(struct world *w, uint32_t node, uint64_t sync_extra_ns);

// For the running thread's machine. Paths are relative to the data directory.
bool kernel_is_on_volume(const char *path);
void kernel_await_volume(const char *path);  // Before a sync.
