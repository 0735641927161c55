// SPDX-License-Identifier: Apache-2.0
// Tries a running node's file systems and its limit of threads, for doctor. That also finds a stalled disk
// that nothing is waiting for. A thread of its own does it on request, and nobody ever waits for that thread,
// so the probe lives as long as the process. Owner thread: worker 0.
#pragma once
#include "node/alarm/host_rules.h"
#include "node/alarm/volumes.h"
#include "node/base/rc.h"

struct host_probe;

struct host_probe *host_probe_create(const struct volumes *volumes);  // It borrows them.
MUST_USE enum rc host_probe_start(struct host_probe *p);              // Starts the thread.
// Begins a probe, unless one is under way.
void host_probe_begin(struct host_probe *p);
// The directory for which the probe is waiting, and since how long. NULL if none is under way.
const char *host_probe_waiting_for(const struct host_probe *p, uint64_t *age_ms);
// Judges what the latest probe has found so far. One must have been begun.
void host_probe_judge(const struct host_probe *p, const struct host_judge *judge);
