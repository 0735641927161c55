// SPDX-License-Identifier: Apache-2.0
// A client's consumers on its queues. They pass each message to deliver.h. Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/outbox/qos_routing.h"
#include "node/session/subscription.h"

struct mqtt_client;
struct mqtt_subscription;

// A queue that the client consumes from: one of its session's own, or that of a shared subscription.
struct mqtt_source {
    struct subscription consumer;
    struct mqtt_client *client;
    struct mqtt_subscription *shared;  // NULL for a queue of the session, and after UNSUBSCRIBE.
    uint64_t untaken_bytes;            // Of deliveries that the socket has not taken.
    uint32_t unsettled;                // Deliveries that have had their turn and are not settled.
    enum mqtt_way way : 8;
    uint64_t position;       // The highest that it has delivered.
    bool has_had_new;        // A message that was not redelivered.
    struct queue_wait wait;  // For what `state` says.
    struct buf shared_filter;
    struct mqtt_guard joins;  // These two belong to member_fence.h.
    struct mqtt_fence *fence;
    enum mqtt_source_state {
        MQTT_SOURCE_RUNNING,
        MQTT_SOURCE_SYNCING,     // It waits until the queue has applied its acknowledgements.
        MQTT_SOURCE_SYNCED,      // That wait has just ended.
        MQTT_SOURCE_ENDING,      // It waits for the end of the consumer.
        MQTT_SOURCE_ABANDONING,  // The same, and then a shared queue without members is deleted.
        MQTT_SOURCE_STATES
    } state;
};

struct mqtt_sources {
    struct map all;  // By address, without those that are ending.
    struct mqtt_source *own[MQTT_SESSION_QUEUES];
    uint32_t ending_count;
    uint8_t paused_ways;     // As the sources were last told.
    bool has_untaken;        // A source may have `untaken_bytes`.
    bool has_unsent_copies;  // As MQTT_HAS_UNSENT.
};

void mqtt_sources_init(struct mqtt_client *c);
void mqtt_sources_load(struct mqtt_client *c, uint8_t flags);  // Those of the session's record.
void mqtt_sources_deinit(struct mqtt_client *c);

// That of the session's queue for QoS 0 or 1. It is NULL while the session has no such queue.
static inline struct mqtt_source *mqtt_sources_own(const struct mqtt_sources *sources, size_t qos)
{
    return sources->own[qos];
}

// Whether any has been started and not ended.
static inline bool mqtt_sources_are_running(const struct mqtt_sources *sources)
{
    return map_count(&sources->all) > 0;
}

// Whether any that has been ended still waits for its queue.
static inline bool mqtt_sources_are_ending(const struct mqtt_sources *sources)
{
    return sources->ending_count > 0;
}

// Over the running ones.
void mqtt_sources_open_cursor(const struct mqtt_sources *sources, struct map_cursor *at);
void mqtt_sources_set_prefetch(struct mqtt_client *c, uint32_t window);  // For all but the queue for QoS 0.
// Pauses the sources that lack room, or whose turn it is not. Only the next function resumes them.
void mqtt_sources_pause(struct mqtt_client *c);
void mqtt_sources_turn(struct mqtt_client *c);
// For a client that has gone. With `keeps_own`, it ends only those of shared subscriptions, but none that
// a running UNSUBSCRIBE has taken over and will end itself.
void mqtt_sources_end(struct mqtt_client *c, bool keeps_own);

// ---- one source ----

// `shared` is NULL for a queue of the session. `qos` is that in its name, or else 1. The result
// becomes the source of that subscription or queue. It is NULL if the consumer cannot start.
struct mqtt_source *mqtt_source_start(struct mqtt_client *c, const struct broker_queue *q,
                                      struct mqtt_subscription *shared, uint8_t qos);
// With `is_abandoned`, the queue of a shared subscription is deleted if this was its last member.
void mqtt_source_end(struct mqtt_source *source, enum queue_end cause, bool is_abandoned);
// While it ends: the client has never been sent this delivery.
void mqtt_source_give_back(struct mqtt_source *source, uint64_t number);
// Whether a message that is marked as redelivered has never been sent to the client.
bool mqtt_source_has_unsent_copy(const struct mqtt_source *source, const struct queue_message *m);
void mqtt_source_move(struct mqtt_source *source, enum mqtt_source_state next);

// For the source of a shared subscription. A member that is unsubscribing takes nothing more.
static inline bool mqtt_source_is_member(const struct mqtt_source *source)
{
    return source && source->shared && !source->consumer.is_lost && !source->consumer.is_queue_gone;
}
