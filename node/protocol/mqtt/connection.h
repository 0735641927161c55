// SPDX-License-Identifier: Apache-2.0
// MQTT on a connection, and what a client uses of it. Owner thread: the worker's.
#pragma once
#include "node/connection/connection.h"
#include "node/protocol/mqtt/service.h"

struct mqtt_client;

// It begins zeroed.
struct mqtt_counts {
    uint64_t kept_bytes;  // Charged for its id, its will and its topic aliases.
    uint64_t packets_out;
    uint32_t turn_publishes;  // The PUBLISH packets that it has had handled in this turn.
};

void mqtt_counts_deinit(struct mqtt_client *c);

static inline uint64_t mqtt_counts_kept_bytes(const struct mqtt_counts *counts)
{
    return counts->kept_bytes;
}

static inline uint64_t mqtt_counts_packets_out(const struct mqtt_counts *counts)
{
    return counts->packets_out;
}

extern const struct protocol mqtt_wire;
// A packet has been appended to the output.
void mqtt_replied(struct mqtt_client *c);
void mqtt_delivered(struct mqtt_client *c);
void mqtt_charge_kept(struct mqtt_client *c, uint64_t bytes);  // For memory that it keeps until it ends.
// The same. Returns false if it now keeps more than it may.
MUST_USE bool mqtt_keep(struct mqtt_client *c, uint64_t bytes);
void mqtt_request_free(struct mqtt_client *c);
