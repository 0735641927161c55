// SPDX-License-Identifier: Apache-2.0
// What a test makes the queues of amqp09_stub.h do.
#pragma once
#include "tests/unit/node/amqp09_stub.h"

// The latest open session with a queue.
static struct queue_session *stub_session(const char *queue)
{
    for (uint32_t i = stub.service.sessions_count; i > 0; i--) {
        struct queue_session *s = stub.service.sessions[i - 1];
        if (!s->is_closed && strcmp(s->queue->name, queue) == 0) {
            return s;
        }
    }
    return NULL;
}
static inline void stub_settle(const char *queue, uint64_t through)
{
    struct queue_session *s = stub_session(queue);
    s->settled = through;
    s->cb->settled(s->ctx, s, through, NULL, 0);
}
static inline void stub_reject(const char *queue, uint64_t through, uint64_t rejected)
{
    struct queue_session *s = stub_session(queue);
    s->settled = through;
    s->cb->settled(s->ctx, s, through, &rejected, 1);
}
static const uint8_t stub_no_properties[2];
static inline struct queue_message stub_message(uint64_t number, const char *body)
{
    return (struct queue_message){.number = number,
                                  .exchange = span_str(""),
                                  .routing_key = span_str("q"),
                                  .header = span_of(stub_no_properties, 2),
                                  .body = span_str(body)};
}
static inline void stub_deliver(const char *queue, uint32_t consumer, uint64_t number, const char *body)
{
    struct queue_session *s = stub_session(queue);
    struct queue_message m = stub_message(number, body);
    s->cb->deliver(s->ctx, s, consumer, &m);
}

bool queue_node_is_down(struct queue_service *q, uint32_t node_id)
{
    (void)q, (void)node_id;
    return false;
}
// AMQP 0-9-1 has no such outcome.
void queue_session_modify(struct queue_session *s, uint32_t consumer, uint64_t first, uint64_t last,
                          enum queue_settle how, const struct queue_modification *m)
{
    (void)s, (void)consumer, (void)first, (void)last, (void)how, (void)m;
    abort();
}
void queue_session_claim(struct queue_session *s, uint32_t consumer, struct span tokens)
{
    (void)s, (void)consumer, (void)tokens;
    abort();
}
// Only other protocols ask a subscription for these.
void queue_session_revoke(struct queue_session *s, uint32_t consumer)
{
    (void)s, (void)consumer;
    abort();
}
void queue_info_get(struct queue_service *q, const struct queue_target *t, uint32_t timeout_ms,
                    queue_info_fn *done, void *ctx)
{
    (void)q, (void)t, (void)timeout_ms, (void)done, (void)ctx;
    abort();
}
