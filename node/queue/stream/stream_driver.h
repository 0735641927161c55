// SPDX-License-Identifier: Apache-2.0
// The stream type behind queue_driver.h: it passes records to the stream service and opens sessions on it.
#pragma once
#include "node/queue/queue_driver.h"
#include "node/queue/stream/stream_service.h"
#include "node/queue/stream/stream_session.h"

// The driver's context.
struct stream_driver {
    struct stream_service *service;
    struct stream_sessions *sessions;
};

extern const struct queue_driver stream_queue_driver;

// Converts a grant to the form in which the broker writes it into the queue's record.
void stream_grant_to_record(const struct stream_record *record, struct queue_target *target,
                            struct queue_epoch *epoch);
