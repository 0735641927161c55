// SPDX-License-Identifier: Apache-2.0
// Direct reply-to: an address that leads straight to one client, without a queue (docs/reference/amqp.md).
//
// An address names the node and the worker of its consumer, and ends in a random key. Publishers on any node
// use it as a routing key of the default exchange. Replies are delivered at most once.
//
// Thread: the worker's.
#pragma once
#include "node/session/session.h"

struct queue_message;

#define REPLY_QUEUE "amq.rabbitmq.reply-to"
// REPLY_QUEUE, a dot, and 21 bytes in hexadecimal.
enum { REPLY_KEY_BYTES = 16, REPLY_ADDRESS_BYTES = sizeof(REPLY_QUEUE) + 2 * (5 + (size_t)REPLY_KEY_BYTES) };

// Embedded by the protocol.
struct reply_consumer {
    struct session *session;
    // Returns false if the client cannot take the message, which is then dropped.
    bool (*deliver)(struct reply_consumer *c, const struct queue_message *m);
    uint8_t key[REPLY_KEY_BYTES];
    char address[REPLY_ADDRESS_BYTES + 1];
};
// Gives the consumer an address. `session` and `deliver` must be set.
void reply_consumer_add(struct reply_consumer *c);
void reply_consumer_remove(struct reply_consumer *c);

// Whether `name` has the form of an address. Its consumer may be gone.
bool reply_is_address(struct span name);
// Asks whether the address has a consumer in the session's vhost. `done` is called once, never inside the
// call; with false if the consumer's node does not answer in time.
void reply_probe(struct session *session, struct span address, void (*done)(void *ctx, bool exists),
                 void *ctx);
