// SPDX-License-Identifier: Apache-2.0
// Logs the queues whose leader has moved to this worker: the first few by name, and a count of the rest.
// Thread: that worker's.
#pragma once
#include <stdint.h>

struct node_worker;

struct leader_log {
    uint64_t until_ns;  // The end of the current period.
    uint32_t count;     // Changes in it.
};

// `owner` is a queue of the worker's broker that has just become leader here.
void leader_log_note(struct node_worker *w, void *owner);
uint64_t leader_log_turn(struct leader_log *log, uint64_t now_ns);  // Returns when it wants to run again.
