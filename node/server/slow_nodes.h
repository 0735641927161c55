// SPDX-License-Identifier: Apache-2.0
// Measures this node for consensus/peer/slowness.h, and tells the workers which nodes have stepped back.
// Owner thread: worker 0.
#pragma once
#include "node/base/buf.h"
#include "node/server/volume_probe.h"
#include <stdatomic.h>

struct node;
struct slow_report;

// Worker 0 asks each other worker for a sign of life. The fields are gauges, so their order is relaxed.
struct worker_pulse {
    _Atomic uint64_t shared_asked_ns;       // Worker 0 sets it, and the worker clears it.
    _Atomic uint64_t shared_took_ns;        // The last answer.
    _Atomic uint64_t shared_traffic;        // The bytes that it had exchanged with other nodes by then.
    _Atomic uint32_t shared_missed_checks;  // The watchdog raises it, and each turn clears it.
    bool is_stopped;                        // Worker 0's.
};

struct slow_nodes {
    uint64_t sample_at_ns;   // 0 before the first sample.
    uint64_t resumed_ns;     // When worker 0 last went on after standing still.
    uint64_t traffic;        // Of all workers, at the last sample.
    uint64_t busy_until_ns;  // This node's links count as busy until then.
    uint64_t round_trip_ns;  // To the nearest peer.
    uint64_t remind_at_ns;   // For the sessions that may wait for a stopped worker.
    bool has_news;           // A heartbeat contradicts `told`.
    struct buf peers;        // struct slow_peer, for the current sample.
    struct buf told;         // uint32_t: the nodes that the workers take for slow.
    struct volume_probe volumes;
};

void worker_pulse_answer(struct worker_pulse *p);  // On that worker, in each turn.
// In each turn once all workers are up. Returns when it wants to run again.
uint64_t slow_nodes_turn(struct node *n, uint64_t now_ns);
void slow_nodes_heard(struct slow_nodes *s, uint32_t node_id, const struct slow_report *report);
void slow_nodes_deinit(struct slow_nodes *s);
