// SPDX-License-Identifier: Apache-2.0
// What a worker knows of the other workers that have direct subscribers, and the messages that wait for them.
// It learns that from their announcements (peers.h). Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/filters.h"
#include "proto/cluster_carrier.pb-c.h"

struct mqtt_service;

// Another worker that has direct subscribers (direct.h).
struct mqtt_peer {
    uint32_t node_id, worker;
    uint64_t incarnation;  // Of its node.
    uint64_t announced;    // Its interests.
    uint64_t interests;    // The same, but 0 while its node is silent.
    // Without `has_filters`, it only tells the newest version that was heard of.
    struct mqtt_filters filters;
    bool has_filters;
    uint64_t ask_at_ns;   // It is not asked for them again before then.
    uint64_t expires_ns;  // It is forgotten unless it repeats its interests before then.
    struct buf messages;  // To be sent at the end of the turn.
    uint32_t messages_count;
};

// The node's id and the worker, as one number.
static inline uint64_t mqtt_asker_of(const Cluster__CourierHead *head)
{
    return (uint64_t)head->asking_node << 32 | head->asking_worker;
}

void mqtt_interested_catch_up(struct mqtt_service *s);  // Reads the new announcements.
// Takes the answer to mqtt_peers_ask_for_filters.
void mqtt_interested_take_filters(struct mqtt_service *s, const Cluster__CourierHead *head, struct span all);
// Sends the waiting messages, and forgets the workers that have gone.
void mqtt_interested_turn(struct mqtt_service *s, uint64_t now);
void mqtt_peer_flush(struct mqtt_service *s, struct mqtt_peer *peer);
