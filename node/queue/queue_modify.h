// SPDX-License-Identifier: Apache-2.0
// A settle that also changes the message, as the outcome `modified` of AMQP 1.0 does.
//
// Only for a queue that is no log. A classic queue ignores the change.
// Thread: the session's worker.
#pragma once
#include "node/queue/queue.h"

struct queue_modification {
    struct span annotations;  // Valid entries (node/message/annotate.h). They stay with the message.
    int64_t delay_ms;         // A requeued message is ready after this long. -1: as the queue's settings say.
};

// As queue_session_settle. The commands are charged to BUDGET_PUBLISHES until they are applied.
void queue_session_modify(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                          enum queue_settle how, const struct queue_modification *m);

enum { QUEUE_TOKEN_BYTES_MAX = 256, QUEUE_CLAIM_TOKENS_MAX = 256 };  // Both as in RabbitMQ.

// The consumer gets the messages that are deferred under these tokens, before any other and as its credit
// allows. Each token has a u16 length. It is charged like a modification.
void queue_session_claim(struct queue_session *s, uint32_t consumer, struct span tokens);
