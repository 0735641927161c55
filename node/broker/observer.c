// SPDX-License-Identifier: Apache-2.0
#include "node/broker/observer.h"
#include "node/broker/internal.h"

void broker_observe(struct broker *b, const struct broker_observer *observer)
{
    assert(b->config.worker == 0);
    b->observer = observer;
}

bool broker_is_observed(const struct broker *b)
{
    return b->observer && b->observer->is_listening(b->observer->ctx);
}

void broker_act_for(struct broker *b, struct span author)
{
    b->author.len = 0;
    buf_span_bytes(&b->author, author);
}

bool broker_exchange_has_destinations(const struct broker_exchange *x)
{
    const struct exchange *whole = container_of(x, struct exchange, pub);
    return whole->has_alternate || !list_is_empty(&whole->bindings);
}
