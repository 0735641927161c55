// SPDX-License-Identifier: Apache-2.0
// Keeps this node's copy of the cluster's time, from the clocks in its peers' heartbeats. Thread: worker 0.
#pragma once
#include "node/cluster/cluster.h"

enum { TIMEKEEPER_SKEW_MS = 5000 };  // The log and doctor report a wall clock that is further off.

// Call it before the workers make their parts. The time is unknown from then on, until a turn has found it.
// `thread` writes the time to disk.
void timekeeper_start(struct cluster *n, struct exec *thread);
// Call it in each turn. It needs no timer, because heartbeats and the monitor wake the worker every second.
void timekeeper_turn(struct cluster *n, uint64_t now_ns);
void timekeeper_fill_beat(const struct cluster *n, struct peer_beat *b);
// How far this node's wall clock is ahead of the cluster's time.
int64_t timekeeper_skew_ms(const struct cluster *n);
