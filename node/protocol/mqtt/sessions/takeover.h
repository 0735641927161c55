// SPDX-License-Identifier: Apache-2.0
// A connection's place among those that have had its client id. Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/service.h"

struct mqtt_client;

// What it knows of a later connection with its client id. This only moves down the list.
enum mqtt_successor {
    MQTT_NO_SUCCESSOR,
    MQTT_SUCCESSOR_WAITS,      // For this one to end.
    MQTT_SUCCESSOR_HAS_BEGUN,  // This one must not change the session or publish its will any more.
};

// It begins zeroed.
struct mqtt_takeover {
    struct mqtt_client *same_key;  // The next in its chain of mqtt_service.clients.
    uint64_t predecessor;          // The nonce in the record that it found, or 0.
    uint64_t succession;
    enum mqtt_successor successor;
};

// Gives the client its id and its session, and then runs mqtt_accept.
void mqtt_take_over(struct mqtt_client *c);
// A later connection has its client id. This is also for a client that is closed already.
void mqtt_give_way(struct mqtt_client *c, enum mqtt_successor successor);
// The record now names another connection. The client gives way if that is a later one.
void mqtt_takeover_note_owner(struct mqtt_client *c, uint64_t connection);
void mqtt_unregister(struct mqtt_client *c);

static inline enum mqtt_successor mqtt_takeover_successor(const struct mqtt_takeover *t)
{
    return t->successor;
}

// The version of the record that it began with. A later connection has a higher one. It is 0 if the session
// is not lasting.
static inline uint64_t mqtt_takeover_succession(const struct mqtt_takeover *t)
{
    return t->succession;
}

// The worker's next connection with the same client id, or NULL. mqtt_service.clients has the first.
static inline struct mqtt_client *mqtt_takeover_next(const struct mqtt_takeover *t)
{
    return t->same_key;
}
