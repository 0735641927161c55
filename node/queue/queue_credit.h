// SPDX-License-Identifier: Apache-2.0
// Lets a channel change how much a running consumer gets, so that several consumers can share one prefetch
// count (docs/internals/queue-sessions.md, "A shared prefetch count").
//
// Only for consumers that acknowledge. The credit of AMQP 1.0 begins with
// queue_session_revoke. Otherwise the queue must run on the shared state machine, and a
// consumer runs by its prefetch count until the `admits` callback of queue.h refuses a delivery. From then on
// it gets only what it is granted. Thread: the session's worker.
#pragma once
#include "node/queue/queue.h"

// The consumer runs by this prefetch count from now on, and loses what it was granted. 0 means no limit.
void queue_session_set_prefetch(struct queue_session *s, uint32_t consumer, uint32_t prefetch);
// The consumer has no credit and no prefetch count from now on, and the queue takes back what it has set
// aside for it. This works for every type that is no log. The consumer then never gets more than it is
// granted, whatever an election makes of early deliveries.
void queue_session_revoke(struct queue_session *s, uint32_t consumer);
// After that, or after a refusal: the consumer may get `count` more messages.
void queue_session_grant(struct queue_session *s, uint32_t consumer, uint32_t count);

struct queue_credit_status {
    uint32_t held;    // Deliveries that the client has not settled. Counted only under a prefetch count.
    bool is_pending;  // The queue has not yet applied the latest grant.
};
struct queue_credit_status queue_session_credit(const struct queue_session *s, uint32_t consumer);
