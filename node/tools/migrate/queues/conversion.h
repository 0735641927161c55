// SPDX-License-Identifier: Apache-2.0
// Decides about a queue whose messages can only move as AMQP 0-9-1. That needs --accept-loss, unless it is
// known that none of them was published in AMQP 1.0.
#pragma once
#include "node/tools/migrate/migration.h"

#define CONVERSION_REMARK "any messages of AMQP 1.0 move as AMQP 0-9-1"
// A plan sets this key in an auto-delete queue that has consumers. A cutover moves none of its messages.
#define QUEUE_GOES_WITH_CONSUMERS "goes_with_consumers"

struct conversion {
    json_t *queue;
    uint64_t count;   // The messages that may be of AMQP 1.0.
    const char *why;  // Why they cannot keep their encoding.
};

// Names the loss. Gives a text if the messages must stay, and otherwise NULL. The plan of a cutover gets
// NULL, because its losses are refused together.
json_t *conversion_judge(struct migration *m, struct conversion c);
