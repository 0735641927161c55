// SPDX-License-Identifier: Apache-2.0
// A consistent cut through all queues on the shared state machine, for a backup (docs/reference/backup.md).
//
// It takes two steps on every worker of every node. From the mark on, a queue keeps the messages that it had
// and those that arrive. Once all workers have marked, the cut ends the arrivals. A scan with the cut's token
// (queue_scan.h) then gives every message that was in its queue at any time between the two steps. So one
// moment exists at which each queue held no message that the backup lacks.
//
// The kept messages are in the leader's memory and its log. A queue whose leader changes after the queue has
// changed drops out of the cut, and its scan fails with RC_STALE.
//
// Thread: each function is for the service of the calling worker.
#pragma once
#include "node/queue/queue.h"

// `token` is not 0, and names no other cut.
void queue_cut_mark(struct queue_service *q, uint64_t token);
// These two ignore an unknown token.
void queue_cut_close(struct queue_service *q, uint64_t token);
void queue_cut_release(struct queue_service *q, uint64_t token);
