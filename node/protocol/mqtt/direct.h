// SPDX-License-Identifier: Apache-2.0
// Direct subscriptions: those at QoS 0 of a session that ends with its connection. They have no queue and no
// binding, and exist only in a tree on their worker. Owner thread: the worker's.
//
// Other workers know this worker's interests: 64 bits, each of which stands for some first levels of filters.
// They send it every message whose bit is set. Whether a message counts as routed is decided by their copies
// of the filters (filters.h).
#pragma once
#include "node/base/map.h"
#include "node/protocol/mqtt/filters.h"
#include "node/protocol/mqtt/topic_tree.h"
#include "node/queue/queue.h"

struct mqtt_client;
struct mqtt_message;
struct mqtt_service;
struct mqtt_subscription;

enum { MQTT_INTEREST_BITS = 64 };
// A step is one node of the tree, one filter that is compared, or so many bytes that are copied.
enum { MQTT_STEPS_PER_TURN = 200000, MQTT_STEP_BYTES = 64 };

struct mqtt_direct {
    struct map vhosts;  // Name -> struct topic_tree. Its values are lists of mqtt_subscription.direct_link.
    uint32_t counts[MQTT_INTEREST_BITS];  // The subscriptions behind each bit.
    struct mqtt_filters filters;
    struct buf changes;          // Of `filters`, since the other workers were last told.
    uint64_t search_steps;       // What costly searches in any filters have used in this turn.
    uint64_t messages;           // Numbers them, so that a client gets each only once.
    uint64_t steps;              // The work of matching in this turn.
    struct mqtt_fanout *fanout;  // A large message that some subscribers have yet to get, or NULL.
    struct list receivers;       // mqtt_receiver.link: those subscribers.
    struct buf backlog;          // Messages that wait for a later turn, from backlog_pos on.
    size_t backlog_pos;
    uint64_t backlog_charged;
    uint64_t deferred;                      // Counts the messages that had to wait.
    uint64_t backlog_added, backlog_taken;  // Count those that were not dropped.
    // The groups (u64) of the exclusive queues that have the message which is being delivered.
    struct buf queues;
    uint32_t origin_node;  // It has routed that message.
    bool are_queues_sorted;
};

// A client as the receiver of direct messages.
struct mqtt_receiver {
    struct list link;              // In mqtt_direct.receivers, while it has yet to get the large message.
    uint64_t last_message;         // The number of the last one that has reached it.
    uint32_t subscriptions_count;  // Of its direct ones.
};

void mqtt_receiver_init(struct mqtt_client *c);
void mqtt_receiver_end(struct mqtt_client *c);  // No further direct message reaches the client.

static inline bool mqtt_receiver_is_subscribed(const struct mqtt_receiver *r)
{
    return r->subscriptions_count > 0;
}

void mqtt_direct_add(struct mqtt_subscription *sub);
void mqtt_direct_remove(struct mqtt_subscription *sub);  // Harmless if it is not direct.
uint64_t mqtt_direct_interests(const struct mqtt_direct *d);
// Whether a direct subscriber in the cluster has a filter for this message.
bool mqtt_direct_has_subscriber(void *service, struct span vhost, const struct queue_publish *m);
void mqtt_direct_publish(void *service, struct span vhost, const struct queue_publish *m, struct span queues);
// Whether the message that is being delivered was also routed to a queue of that session.
bool mqtt_direct_is_queued_for(const struct mqtt_client *c);
// Whether it has had the messages that the worker had when `backlog_added` was `mark`.
bool mqtt_direct_has_reached(const struct mqtt_client *c, uint64_t mark);
void mqtt_direct_receive(struct mqtt_service *s, uint32_t node, struct span messages);
void mqtt_direct_turn(struct mqtt_service *s);

static inline bool mqtt_direct_is_behind(const struct mqtt_direct *d)
{
    return d->fanout || d->backlog.len > 0;
}

// ---- fanout.c ----

// Copies the message, and starts to deliver it to `receivers`.
void mqtt_fanout_begin(struct mqtt_service *s, struct span exchange, const struct mqtt_message *m);
void mqtt_fanout_continue(struct mqtt_service *s);
// Whether this is the payload of that copy, which mqtt_fanout_put appends to a client's output.
bool mqtt_fanout_has(const struct mqtt_service *s, struct span payload);
void mqtt_fanout_put(struct mqtt_client *c);
