// SPDX-License-Identifier: Apache-2.0
// A client's subscriptions. subscribe.c changes them on its behalf. Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/service.h"

struct mqtt_client;

enum { MQTT_KEY_FORMS = 2 };  // As in enum mqtt_key_form.

struct mqtt_subscription {
    struct list link;  // mqtt_subscriptions.all
    struct mqtt_client *client;
    struct mqtt_terms terms;  // The filter lies behind this struct.
    enum mqtt_binding_state {
        MQTT_BINDING_IS_READY,
        MQTT_BINDING_IS_INHERITED,  // resume.c has yet to look at it.
        MQTT_BINDING_IS_LOST,       // The same, and its queue was gone.
    } binding;
    bool is_joining;                        // It is shared, and not granted yet (shared/joins.c).
    struct mqtt_subscription *same_filter;  // In the tree of its client.
    struct list same_key[MQTT_KEY_FORMS];   // Rings without a head, of which `by_key` has one member.
    struct mqtt_scans *scans;               // See retained_send.c.
    struct topic_node *node;                // Set if the subscription is direct.
    struct list direct_link;                // In that node.
    struct mqtt_source *source;             // Set if it is shared.
};

struct mqtt_subscriptions {
    struct list all;            // Oldest first.
    struct topic_tree filters;  // It is empty while there are only a few.
    // One map for each form: the hash of a binding key -> a subscription. It is NULL while the tree is empty.
    struct map *by_key;
    uint32_t count, shared_count, dotted_count;
    size_t bytes, shared_bytes;  // Of their filters.
};

void mqtt_subscriptions_init(struct mqtt_client *c);
void mqtt_subscriptions_deinit(struct mqtt_client *c);

static inline uint32_t mqtt_subscriptions_count(const struct mqtt_subscriptions *subs)
{
    return subs->count;
}

// How many of them the record of the session has, and how long their filters are together.
uint32_t mqtt_subscriptions_stored_count(const struct mqtt_client *c);
size_t mqtt_subscriptions_stored_bytes(const struct mqtt_client *c);

// Returns the oldest if `after` is NULL, and NULL after the last.
static inline struct mqtt_subscription *mqtt_subscriptions_next(const struct mqtt_subscriptions *subs,
                                                                const struct mqtt_subscription *after)
{
    struct list *item = after ? after->link.next : subs->all.next;
    return item == &subs->all ? NULL : list_entry(item, struct mqtt_subscription, link);
}

// The loop must not free `sub`.
#define mqtt_subscriptions_each(sub, subs)                                                                   \
    for (struct mqtt_subscription *sub = NULL; ((sub) = mqtt_subscriptions_next(subs, sub));)

struct mqtt_subscription *mqtt_subscription_add(struct mqtt_client *c, const struct mqtt_terms *t);
void mqtt_subscription_free(struct mqtt_subscription *sub);
struct mqtt_subscription *mqtt_subscription_find(const struct mqtt_client *c, struct span filter);
// Passes each subscription that matches and is not shared. Returns how many filters or levels it has
// compared.
typedef void mqtt_match_fn(void *ctx, const struct mqtt_subscription *sub);
uint64_t mqtt_subscriptions_match(const struct mqtt_client *c, struct span topic, mqtt_match_fn *each,
                                  void *ctx);
// The same for those that may match a topic which the filter matches. It returns false, after passing only
// some, if it cannot tell that cheaply.
MUST_USE bool mqtt_subscriptions_overlap(const struct mqtt_client *c, struct span filter, mqtt_match_fn *each,
                                         void *ctx);
// Whether one of them needs a binding with that key to the session's queue for that QoS.
bool mqtt_subscriptions_use_key(const struct mqtt_client *c, uint8_t qos, struct span key);
bool mqtt_subscription_uses_key(const struct mqtt_subscription *sub, uint8_t qos, struct span key);
