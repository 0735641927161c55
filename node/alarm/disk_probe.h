// SPDX-License-Identifier: Apache-2.0
// Finds a stalled disk that nothing is waiting for, by writing and syncing one byte on each of a node's file
// systems. A thread of its own does that on request, and nobody ever waits for it. Owner thread: worker 0.
#pragma once
#include "node/alarm/volumes.h"

struct disk_probe;

struct disk_probe *disk_probe_create(const struct volumes *volumes);  // It copies the paths.
void disk_probe_destroy(struct disk_probe *p);                        // A probe that is under way goes on.
// Begins a probe, unless one is under way.
void disk_probe_begin(struct disk_probe *p);
// The directory for which the probe is waiting, and since how long. NULL if none is under way.
const char *disk_probe_waiting_for(const struct disk_probe *p, uint64_t *age_ms);
