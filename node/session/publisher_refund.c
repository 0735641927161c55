// SPDX-License-Identifier: Apache-2.0
// Gives the rates back what a message has paid if it has no route, or if all its queues reject it.
//
// Nothing here runs for a publisher without a rate. A message whose outcome is never known stays charged.
#include "node/session/publisher_parts.h"
#include <stdlib.h>

// A paid message on a publisher's own sessions.
struct payment {
    struct rate_payment paid;
    uint32_t open;  // Copies without an outcome.
    bool may_be_stored;
};

struct paid_copy {
    uint64_t seq;  // In the queue's session.
    struct payment *payment;
};

void publisher_note_payment(struct publisher *p, struct rate_payment paid)
{
    p->paid = paid;
}

void publisher_refund(const struct publisher *p, const struct rate_payment *paid)
{
    admission_refund(p->service, p->config.vhost, p->config.user.name, 1, paid);
}

struct rate_payment publisher_take_payment(struct publisher *p, const struct publisher_route *route)
{
    const struct rate_payment paid = p->paid;
    p->paid.bytes = 0;
    return publisher_route_destinations(route) == route->count ? paid : (struct rate_payment){0};
}

void publisher_track_payment(struct publisher *p, const struct publisher_route *route)
{
    const struct rate_payment paid = publisher_take_payment(p, route);
    if (paid.bytes == 0) {
        return;
    }
    struct payment *payment = mem_zalloc(sizeof(*payment));
    payment->paid = paid;
    for (uint32_t i = 0; i < route->count; i++) {
        struct publisher_queue *pq = route->queues[i];
        const bool was_skipped = pq->is_stuck && p->is_cut_off;
        if (!was_skipped && pq->settled < pq->published) {
            struct paid_copy *copy = deque_push(&pq->paid_copies, sizeof(*copy));
            *copy = (struct paid_copy){.seq = pq->published, .payment = payment};
            payment->open++;
        }
    }
    if (payment->open == 0) {
        publisher_refund(p, &paid);
        free(payment);
    }
}

void publisher_settle_payments(struct publisher_queue *pq, uint64_t through, bool is_rejected)
{
    while (pq->paid_copies.count > 0) {
        const struct paid_copy *copy = deque_at(&pq->paid_copies, 0, sizeof(*copy));
        if (copy->seq > through) {
            return;
        }
        struct payment *payment = copy->payment;
        deque_pop(&pq->paid_copies, 1);
        payment->may_be_stored |= !is_rejected;
        if (--payment->open > 0) {
            continue;
        }
        if (!payment->may_be_stored) {
            publisher_refund(pq->publisher, &payment->paid);
        }
        free(payment);
    }
    deque_deinit(&pq->paid_copies);
}
