// SPDX-License-Identifier: Apache-2.0
// Dead-lettering a message of handover.h that its client refuses. The shared queue no longer has it, so the
// connection keeps a copy until the client answers, and returns that to the queue as a dead letter.
//
// Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/service.h"

struct mqtt_client;

struct mqtt_refusals {
    struct list copies;  // struct copy
    uint64_t bytes;      // Of their messages.
};

void mqtt_refusals_init(struct mqtt_client *c);  // mqtt_refusals_end frees the copies.

static inline uint64_t mqtt_refusals_bytes(const struct mqtt_refusals *refusals)
{
    return refusals->bytes;
}

// Call it before the message is sent. It copies `m` only if that queue has a dead-letter exchange.
void mqtt_refusal_prepare(struct mqtt_client *c, uint64_t fingerprint, struct span queue,
                          const struct mqtt_message *m);
// Returns false if there is no copy. Otherwise mqtt_flight_end_refused follows for a `packet_id` that is not
// 0, once the queue has stored the dead letter or the client is closed.
bool mqtt_refusal_begin(struct mqtt_client *c, uint64_t fingerprint, uint16_t packet_id);
void mqtt_refusal_cancel(struct mqtt_client *c,
                         uint64_t fingerprint);  // The client has accepted the message.
// Appends the entry that names the queue of a stored message, since its subscription may end before it does.
void mqtt_refusal_put_queue(const struct mqtt_owed *owed, struct buf *to);
void mqtt_refusals_turn(struct mqtt_client *c);
void mqtt_refusals_end(struct mqtt_client *c);  // The client is closed. Its dead letters are still sent.
