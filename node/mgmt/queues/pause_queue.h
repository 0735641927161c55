// SPDX-License-Identifier: Apache-2.0
// Pausing and resuming a queue on behalf of a request. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"
#include "node/queue/queue_pause.h"

// Ends the request, now or later. `duration_ms` is as in queue_pause.h.
void request_pause_queue(struct mgmt_request *r, const struct broker_queue *q, uint64_t duration_ms);
