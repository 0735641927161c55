// SPDX-License-Identifier: Apache-2.0
// What the other files of node/broker need of compatibility.c and behaviour_uses.c.
#pragma once
#include "node/broker/policies/compatibility.h"
#include "node/broker/record.h"

#define PATH_BEHAVIOUR_USES "uses:"  // Then the name of a behaviour, a colon and the name of a node.

struct compatibility {
    struct buf defaults_of_3, defaults_of_4_2;  // For queues, as a policy's definition.
    uint64_t check_at;  // When to look for records with another default than ours, or UINT64_MAX.
    uint32_t writes;    // Of such records, in flight.
    uint64_t save_at;   // When to look for uses that are not in their record yet, or UINT64_MAX.
    bool is_saving;     // A write of such a record is in flight.
    uint64_t old_message_bytes_max;  // Under the behaviour large_messages.
};

void compatibility_init(struct broker *b);
void compatibility_deinit(struct broker *b);
// Returns the monotonic ns by which the next turn must run, or UINT64_MAX.
uint64_t compatibility_turn(struct broker *b, uint64_t now);
// Before `next` replaces the vhost's record, which is NULL in a new vhost.
void compatibility_told(struct broker_vhost *v, const Warren__VhostRecord *next);
// The `defaults` of struct policy_sources. They depend on the records alone.
struct span compatibility_queue_defaults(const struct broker_vhost *v);
// Whether this is accepted from a client's connection, or with 0 from an operator. An import and a restore
// must take what a vhost has kept from its time under 3.
bool compatibility_accepts(const struct broker_vhost *v, uint64_t connection, enum behaviour behaviour);
bool behaviour_is_silent(enum behaviour behaviour);

void behaviour_uses_told(struct broker *b, const struct meta_change *c);
uint64_t behaviour_uses_turn(struct broker *b, uint64_t now);  // Like compatibility_turn.
