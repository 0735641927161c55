// SPDX-License-Identifier: Apache-2.0
// A vhost behaves like RabbitMQ 3, 4.2 or 4 (decisions 39 and 46, docs/reference/compatibility.md). The
// table in behaviours.def turns that into ordinary settings, and other code asks for a behaviour and never
// for the version. Thread: the broker's.
#pragma once
#include "node/broker/broker.h"

struct node_config;

// The profiles, as a vhost's record has them.
enum { COMPATIBILITY_DEFAULT = 0, COMPATIBILITY_OLD = 3, COMPATIBILITY_NEW = 4, COMPATIBILITY_4_2 = 42 };

enum behaviour {
#define BEHAVIOUR(constant, name, setting, visibility, profiles, otherwise) BEHAVIOUR_##constant,
#include "node/broker/policies/behaviours.def"
#undef BEHAVIOUR
    BEHAVIOURS
};

// Sets what the node's keys say about compatibility.
void compatibility_configure(const struct node_config *settings, struct broker_config *out);

const char *compatibility_name(uint8_t profile);  // "3", "4.2" or "4"

// The profile of a vhost with this setting of its own.
uint8_t broker_compatibility(const struct broker *b, uint8_t own);
uint8_t broker_vhost_compatibility(const struct broker_vhost *v);
bool broker_denies_transient_queues(const struct broker *b);  // Those that are not exclusive.
bool broker_would_behave(const struct broker *b, uint8_t own, enum behaviour behaviour);
bool broker_vhost_behaves(const struct broker_vhost *v, enum behaviour behaviour);  // False for NULL.
// The largest body in this vhost, which may be NULL. `configured` is max_message_size.
uint64_t broker_vhost_message_bytes_max(const struct broker_vhost *v, uint64_t configured);

// ---- which clients rely on a behaviour (behaviour_uses.c); worker 0 keeps that for its node ----

// Longer texts are cut. All are empty in the entry that stands for the clients beyond the limit.
struct behaviour_client {
    char user[128], host[48], protocol[24], product[64];
};

struct behaviour_use {
    enum behaviour behaviour;
    struct behaviour_client client;
    char connection_name[128];  // What the latest connection called itself, or else its addresses.
    int64_t first_ms, last_ms;  // Since 1970.
};

// A client has done what the behaviour is about. That is recorded if the vhost has it. Otherwise a silent
// difference is logged once. Nothing happens if the node's configuration decides the behaviour.
void broker_note_use(struct broker_vhost *v, const struct behaviour_use *use);
// Returns NULL behind the last.
const struct behaviour_use *broker_use_at(const struct broker_vhost *v, size_t position);
const char *behaviour_name(enum behaviour behaviour);
const char *behaviour_under_4(enum behaviour behaviour);
