// SPDX-License-Identifier: Apache-2.0
// What is still to follow from the changes that a worker has seen. Thread: the broker's worker.
#pragma once
#include "node/broker/queues.h"

bool broker_is_applying_policies(const struct broker *b);
// Returns NULL, or a phrase such as "has no leader". Only the worker that owns the queue's group knows.
const char *broker_queue_unsettled(struct broker *b, const struct broker_queue *q);
