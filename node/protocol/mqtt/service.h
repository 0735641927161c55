// SPDX-License-Identifier: Apache-2.0
// The MQTT service of one worker: its settings, its clients, and what they share. Owner thread: the worker's.
#pragma once
#include "node/message/mqtt_message.h"
#include "node/protocol/mqtt/direct.h"
#include "node/protocol/mqtt/peers.h"
#include "node/protocol/mqtt/store.h"
#include "node/session/publisher.h"

enum {
    MQTT_SUBSCRIPTIONS_MAX = 1000,  // Of one session. Further ones are refused.
    MQTT_RECEIVE_MAX_OWN = 1024,    // A client's publishes that are not fully acknowledged.
    MQTT_OUTPUT_BYTES = 1 << 20,    // No further message is added while so much waits for a client's socket.
    MQTT_NS_PER_MS = 1000000,
};

struct mqtt_settings {
    char *vhost, *exchange;
    char *durable_queue_type;  // NULL: the type that queues have without x-queue-type.
    uint32_t prefetch, session_expiry_max_s, login_timeout_ms, topic_aliases_max;
    uint32_t unauthenticated_packet_bytes_max, packet_bytes_max;
    uint32_t retained_max;
    uint64_t retained_bytes_max, sessions_bytes_max;
    bool allows_anonymous, uses_certificate, disconnects_unauthorized;
};

enum mqtt_counter {
    MQTT_COUNT_DIRECT,
    MQTT_COUNT_DROPPED,
    MQTT_COUNT_WILLS,
    MQTT_COUNT_TAKEOVERS,
    MQTT_COUNTERS
};

struct mqtt_service {
    struct session_service *sessions;
    const struct session_service_config *shared;
    struct metastore *metastore;
    struct mqtt_settings settings;
    uint64_t message_bytes_max;
    size_t properties_bytes_max;  // As in struct client_message.
    enum metrics_protocol metrics;
    struct list due;     // mqtt_client.due_link: they have something to do in the next turn.
    struct map clients;  // The key of a session -> a chain of clients, by mqtt_client.same_key.
    struct mqtt_store store;
    struct mqtt_peers peers;
    struct mqtt_direct direct;
    uint64_t counters[MQTT_COUNTERS];

    // Scratch memory.
    struct mqtt_message_buffers delivered;
    struct buf own_header, properties, aliased_properties, subscription_ids;
};

static inline uint64_t mqtt_now_ns(const struct mqtt_service *s)
{
    return clock_mono_ns(s->shared->clock);
}

static inline int64_t mqtt_wall_ms(const struct mqtt_service *s)
{
    return clock_wall_ms(s->shared->clock);
}

// ---- names.c ----

// A text of at most 255 bytes, with a NUL.
struct mqtt_name {
    char text[UINT8_MAX + 1];
};
// The key of a client id, or of a topic, in a vhost.
struct mqtt_key mqtt_key_for(struct span vhost, struct span name);
uint64_t mqtt_key_number(const struct mqtt_key *key);  // Never 0.
// A session has only the queue for QoS 1. The name for QoS 0 is used to check permissions.
struct mqtt_name mqtt_session_queue_name(struct span client_id, uint8_t qos);
struct mqtt_name mqtt_shared_queue_name(struct span shared_filter);

// ---- route.c ----

// Whether the user may write to the exchange and the topic.
bool mqtt_may_publish(struct mqtt_service *s, struct broker_vhost *v, struct broker_caller user,
                      struct span topic);
// Publishes a message that mqtt_may_publish has allowed. With `may_wait`, it returns RC_PENDING and publishes
// nothing if the message has no queue while this worker lacks committed metadata. A refusal is logged.
MUST_USE enum rc mqtt_route(struct mqtt_service *s, struct publisher *p, const struct mqtt_message *m,
                            bool may_wait, struct publish_result *result);

// A will is kept as bytes: its delay in seconds (u32), a user name (str8), and the message's own header and
// payload (str32). Without a name, no permission is checked when it is published.
void mqtt_will_put(struct buf *to, uint32_t delay_s, struct span user, const struct mqtt_message *m);
uint32_t mqtt_will_delay_s(struct span will);
void mqtt_will_publish(struct mqtt_service *s, struct span vhost, struct span client_id, struct span will);

// ---- expiry.c ----

// Publishes the wills that are due, and deletes expired sessions and retained messages.
void mqtt_expiry_turn(struct mqtt_service *s);
uint64_t mqtt_expiry_next(const struct mqtt_service *s);
bool mqtt_session_has_expired(const struct mqtt_service *s, const struct mqtt_session_record *r);
// Deletes the queue of a shared subscription, unless it has a consumer or a stored session has the filter.
void mqtt_shared_queue_abandon(struct mqtt_service *s, struct span vhost, struct span filter);
