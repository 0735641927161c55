// SPDX-License-Identifier: Apache-2.0
// Messages from a client, their acknowledgements, and the receiver's half of QoS 2.
// Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/service.h"
#include "node/session/rate_payment.h"

struct mqtt_client;

struct mqtt_publishing {
    struct publisher *publisher;  // NULL until the first PUBLISH.
    struct buf acks;              // struct ack, from acks_pos on, in the order of the packets.
    size_t acks_pos;
    struct map receipts;       // Packet id -> struct receipt: QoS 2 messages that have not been released.
    struct buf *aliases;       // topic_aliases_max of them, or NULL.
    uint64_t serial;           // Of the last message id.
    struct buf allowed_topic;  // The user may publish to it while permissions have `allowed_version`.
    uint64_t allowed_version;
    uint64_t held_since_ns;    // When the next PUBLISH began to wait for the metadata store, or 0.
    struct rate_payment paid;  // What the rates have been charged for the next PUBLISH.
    uint32_t stored_packets;   // So many of the next PUBLISH packets are stored, if they are to be retained.
    uint8_t untold_refusal;    // Why a message was refused, if the client is older than 5.0; or MQTT_SUCCESS.
};

void mqtt_publish_init(struct mqtt_client *c);
void mqtt_publish_end(struct mqtt_client *c);  // For a closed client. No confirm comes after this.
void mqtt_publish_deinit(struct mqtt_client *c);

// This is true from the first PUBLISH until mqtt_publish_end.
static inline bool mqtt_publish_is_active(const struct mqtt_publishing *p)
{
    return p->publisher != NULL;
}

// Whether a QoS 2 message has not been released.
static inline bool mqtt_publish_has_receipts(const struct mqtt_publishing *p)
{
    return map_count(&p->receipts) > 0;
}

uint64_t mqtt_publish_unconfirmed(const struct mqtt_publishing *p);  // Messages that wait for their queues.
bool mqtt_publish_is_full(const struct mqtt_publishing *p);          // As publisher_is_full.
// The retained messages among so many of the next PUBLISH packets are stored, and only have to be routed.
void mqtt_publish_note_stored(struct mqtt_client *c, uint32_t packets);

// Returns false if the packet has to wait, and is to be passed again.
MUST_USE bool mqtt_handle_publish(struct mqtt_client *c, const struct mqtt_publish *p,
                                  struct span later_input);
// Makes the message of the PUBLISH that is so many behind the one being handled. Returns false unless the
// packet will be accepted and routed without a change to the session.
bool mqtt_publish_preview(struct mqtt_client *c, const struct mqtt_publish *p, uint32_t distance,
                          struct mqtt_message *out);
// Whether a QoS 2 message has been routed, and its queues have not all answered.
bool mqtt_has_unconfirmed_receipt(const struct mqtt_client *c);
// Whether the stored form has a QoS 2 message that is not known to be routed.
bool mqtt_receipts_are_in_doubt(struct span stored);
// Adds those messages to mqtt_store.in_doubt, or takes them out if `sign` is -1.
void mqtt_receipts_count_doubts(struct map *in_doubt, struct span stored, int sign);
bool mqtt_is_in_doubt(void *service, const uint64_t fingerprint[2]);  // For struct session_relay.
void mqtt_publish_refund(struct mqtt_client *c);  // The next PUBLISH is not going to be routed.
// Closes the connection if a PUBLISH has waited too long for a majority.
void mqtt_publish_turn(struct mqtt_client *c);
MUST_USE bool mqtt_handle_pubrel(struct mqtt_client *c, uint16_t id);
void mqtt_acks_send(struct mqtt_client *c);
void mqtt_receipts_put(const struct mqtt_client *c, struct buf *to);
void mqtt_receipts_load(struct mqtt_client *c, struct span stored);
