// SPDX-License-Identifier: Apache-2.0
// One `attach` of the client while it is checked. For link.c and terminus.c.
#pragma once
#include "node/protocol/amqp10/client.h"

struct amqp10_attach {
    struct amqp10_session *session;
    const struct amqp10_composite *attach;
    struct amqp10_composite terminus;  // The source of a consumer, or the target of a publisher.
    bool is_consumer;
    bool owns_queue;  // A queue has been declared for it, even if it is refused.
    enum amqp10_node node;
    struct amqp10_address address;
    const struct broker_queue *queue;  // Of a consumer.
    const char *condition;             // Of a refusal that has no reply code.
    struct session_error error;
};

bool amqp10_attach_refuse(struct amqp10_attach *r, const char *condition,
                          const char *text);  // Returns false.
// Finds or makes the node that the terminus names. Returns false if the link is to be refused, and also while
// the connection waits for the broker.
MUST_USE bool amqp10_terminus_find(struct amqp10_attach *r);
