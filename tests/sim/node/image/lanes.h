// SPDX-License-Identifier: Apache-2.0
// Looks into the packets that a worker's streams have yet to send to other nodes.
#pragma once
#include <stdint.h>

struct queue_service;

// Whether the worker's oldest unsent publish to `stream` is queued behind the chunks of another stream.
bool lanes_publish_waits_behind_chunks(struct queue_service *queues, uint64_t stream);
