// SPDX-License-Identifier: Apache-2.0
// What the replicas and scans of a worker tell its cuts (node/queue/queue_cut.h). For node/queue only.
#pragma once
#include "node/queue/fifo/queue_view.h"
#include "node/queue/wire/queue_parts.h"

// What a scan reads: a queue's messages and remembered ids, with the two clocks at that moment.
struct queue_contents {
    struct queue_view view;
    struct queue_ids ids, doubtful;
    int64_t now_ms, wall_ms;
    bool has_changed;  // The queue has applied a command since the view was made.
};

// Call these two before and after a command is applied, if the service has any cut.
void queue_cuts_applying(struct queue_replica *r);
void queue_cuts_applied(struct queue_replica *r, const struct queue_effects *fx);

void queue_cuts_lead_stop(struct queue_replica *r);
void queue_cuts_restoring(struct queue_replica *r);  // A snapshot replaces the state.
void queue_cuts_forget(struct queue_replica *r);     // The replica is freed.
void queue_cuts_turn(struct queue_service *q);
void queue_cuts_destroy(struct queue_service *q);
// As queue_scans_pin.
uint64_t queue_cuts_pin(const struct queue_replica *r, struct queue_snapshot *snapshot);

// Gives a queue's part of a cut, once. The leader must just have passed a read barrier. Returns RC_STALE if
// this replica does not have that part.
MUST_USE enum rc queue_cut_take(struct queue_replica *r, uint64_t token, struct queue_contents *out);
