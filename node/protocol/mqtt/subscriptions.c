// SPDX-License-Identifier: Apache-2.0
// Keeping a client's subscriptions, and finding them by their filter or by a topic that they match. A few are
// simply compared. A client that has more gets a tree of them and an index of their binding keys, so that its
// work follows the number of matches.
#include "node/base/steps.h"
#include "node/protocol/mqtt/outbox/outbox.h"

enum { COMPARED_MAX = 8, LEVEL_BYTES = 96, OVERLAP_LEVELS_MAX = 512 };

static bool has_tree(const struct mqtt_client *c)
{
    return c->subscriptions.filters.first_levels != NULL;
}

static bool has_dot(struct span filter)
{
    return memchr(filter.ptr, '.', filter.len) != NULL;
}

// The form of a subscription's key can change, so it is indexed under each that it can have.
static int count_key_forms(struct span filter)
{
    if (mqtt_filter_is_shared(filter)) {
        return 0;
    }
    return has_dot(filter) ? MQTT_KEY_FORMS : 1;
}

static uint64_t hash_key(const struct mqtt_subscription *sub, int form)
{
    const struct mqtt_terms t = {.filter = sub->terms.filter,
                                 .flags = form == MQTT_KEY_PLAIN ? MQTT_HAS_PLAIN_KEY : 0};
    struct mqtt_key_storage storage;
    return hash_bytes(mqtt_binding_key(sub->client->service, &t, &storage));
}

static struct mqtt_subscription *next_with_key(const struct mqtt_subscription *sub, int form)
{
    return list_entry(sub->same_key[form].next - form, struct mqtt_subscription, same_key);
}

static void add_keys(struct mqtt_subscription *sub)
{
    for (int form = 0; form < count_key_forms(sub->terms.filter); form++) {
        struct map *by_key = &sub->client->subscriptions.by_key[form];
        const uint64_t hash = hash_key(sub, form);
        struct mqtt_subscription *other = map_get(by_key, hash);
        if (other) {
            list_add_tail(&other->same_key[form], &sub->same_key[form]);
        } else {
            list_init(&sub->same_key[form]);
            map_put(by_key, hash, sub);
        }
    }
}

static void remove_keys(struct mqtt_subscription *sub)
{
    for (int form = 0; form < count_key_forms(sub->terms.filter); form++) {
        struct map *by_key = &sub->client->subscriptions.by_key[form];
        if (list_is_empty(&sub->same_key[form])) {
            map_remove(by_key, hash_key(sub, form));
        } else {
            map_put(by_key, hash_key(sub, form), next_with_key(sub, form));
            list_remove(&sub->same_key[form]);
        }
    }
}

// A session that was read from its bindings can have a filter once for each of its queues.
static void put_in_tree(struct mqtt_subscription *sub)
{
    struct topic_node *node = topic_tree_add(&sub->client->subscriptions.filters, sub->terms.filter);
    struct mqtt_subscription *first = node->value, **at = &first;
    while (*at) {
        at = &(*at)->same_filter;
    }
    *at = sub;
    node->value = first;
    add_keys(sub);
}

// For a subscription that is in the list, and counted.
static void index_add(struct mqtt_subscription *sub)
{
    struct mqtt_client *c = sub->client;
    if (has_tree(c)) {
        put_in_tree(sub);
    } else if (c->subscriptions.count > COMPARED_MAX) {
        c->subscriptions.by_key = mem_alloc(MQTT_KEY_FORMS * sizeof(struct map));
        for (int form = 0; form < MQTT_KEY_FORMS; form++) {
            map_init_u64(&c->subscriptions.by_key[form]);
        }
        list_each(item, &c->subscriptions.all)
        {
            put_in_tree(list_entry(item, struct mqtt_subscription, link));
        }
    }
}

static void index_remove(struct mqtt_subscription *sub)
{
    if (!has_tree(sub->client)) {
        return;
    }
    struct topic_node *node = topic_tree_add(&sub->client->subscriptions.filters, sub->terms.filter);
    struct mqtt_subscription *first = node->value, **at = &first;
    while (*at != sub) {
        at = &(*at)->same_filter;
    }
    *at = sub->same_filter;
    if (first) {
        node->value = first;
    } else {
        topic_tree_remove(&sub->client->subscriptions.filters, node);
    }
    remove_keys(sub);
    if (!has_tree(sub->client)) {
        for (int form = 0; form < MQTT_KEY_FORMS; form++) {
            map_deinit(&sub->client->subscriptions.by_key[form]);
        }
        free(sub->client->subscriptions.by_key);
        sub->client->subscriptions.by_key = NULL;
    }
}

static void count_in(struct mqtt_subscriptions *subs, struct span filter, int sign)
{
    subs->count += (uint32_t)sign;
    subs->bytes += (size_t)sign * filter.len;
    if (mqtt_filter_is_shared(filter)) {
        subs->shared_count += (uint32_t)sign;
        subs->shared_bytes += (size_t)sign * filter.len;
    } else if (has_dot(filter)) {
        subs->dotted_count += (uint32_t)sign;
    }
}

uint32_t mqtt_subscriptions_stored_count(const struct mqtt_client *c)
{
    return c->is_lasting ? c->subscriptions.count : c->subscriptions.shared_count;
}

size_t mqtt_subscriptions_stored_bytes(const struct mqtt_client *c)
{
    return c->is_lasting ? c->subscriptions.bytes : c->subscriptions.shared_bytes;
}

// Each level may need a node in the tree of direct subscriptions.
static uint64_t memory_of(struct span filter)
{
    uint64_t bytes = sizeof(struct mqtt_subscription) + filter.len;
    struct mqtt_levels levels = {.rest = filter};
    for (struct span level; mqtt_levels_next(&levels, &level);) {
        bytes += LEVEL_BYTES + level.len;
    }
    return bytes;
}

struct mqtt_subscription *mqtt_subscription_add(struct mqtt_client *c, const struct mqtt_terms *t)
{
    struct mqtt_subscription *sub = mem_alloc(sizeof(*sub) + t->filter.len);
    *sub = (struct mqtt_subscription){.client = c, .terms = *t};
    sub->terms.filter.ptr = memcpy(sub + 1, t->filter.ptr, t->filter.len);
    list_add_tail(&c->subscriptions.all, &sub->link);
    count_in(&c->subscriptions, t->filter, 1);
    index_add(sub);
    budget_charge(c->service->shared->budget, BUDGET_MQTT, memory_of(t->filter));
    return sub;
}

void mqtt_subscription_free(struct mqtt_subscription *sub)
{
    mqtt_direct_remove(sub);
    mqtt_retained_forget(sub);
    mqtt_resend_forget(sub);
    index_remove(sub);
    list_remove(&sub->link);
    count_in(&sub->client->subscriptions, sub->terms.filter, -1);
    budget_release(sub->client->service->shared->budget, BUDGET_MQTT, memory_of(sub->terms.filter));
    free(sub);
}

void mqtt_subscriptions_init(struct mqtt_client *c)
{
    list_init(&c->subscriptions.all);
}

void mqtt_subscriptions_deinit(struct mqtt_client *c)
{
    list_each(item, &c->subscriptions.all)
    {
        mqtt_subscription_free(list_entry(item, struct mqtt_subscription, link));
    }
}

// ---- finding them ----

struct mqtt_subscription *mqtt_subscription_find(const struct mqtt_client *c, struct span filter)
{
    if (has_tree(c)) {
        return topic_tree_get(&c->subscriptions.filters, filter);
    }
    list_each(item, &c->subscriptions.all)
    {
        struct mqtt_subscription *sub = list_entry(item, struct mqtt_subscription, link);
        if (span_equal(sub->terms.filter, filter)) {
            return sub;
        }
    }
    return NULL;
}

struct search {
    struct span topic;
    bool is_undotted;  // The dots of the topic are being read as slashes.
    mqtt_match_fn *each;
    void *ctx;
};

static void report(const struct search *search, const struct mqtt_subscription *sub)
{
    if (mqtt_filter_is_shared(sub->terms.filter)) {
        return;
    }
    if (!search->is_undotted ||
        ((sub->terms.flags & MQTT_MATCHES_KEY) && !mqtt_filter_matches(sub->terms.filter, search->topic))) {
        search->each(search->ctx, sub);
    }
}

static void report_chain(void *ctx, void *first)
{
    for (const struct mqtt_subscription *sub = first; sub; sub = sub->same_filter) {
        report(ctx, sub);
    }
}

static uint64_t match(const struct mqtt_client *c, struct search *search, struct span levels)
{
    if (has_tree(c)) {
        return topic_tree_match(&c->subscriptions.filters, levels, report_chain, search);
    }
    list_each(item, &c->subscriptions.all)
    {
        const struct mqtt_subscription *sub = list_entry(item, struct mqtt_subscription, link);
        if (!sub->source && mqtt_filter_matches(sub->terms.filter, levels)) {
            report(search, sub);
        }
    }
    steps_add(c->subscriptions.count);
    return c->subscriptions.count;
}

uint64_t mqtt_subscriptions_match(const struct mqtt_client *c, struct span topic, mqtt_match_fn *each,
                                  void *ctx)
{
    struct search search = {.topic = topic, .each = each, .ctx = ctx};
    uint64_t steps = match(c, &search, topic);
    if (has_dot(topic)) {
        uint8_t undotted[MQTT_TOPIC_BYTES_MAX];
        search.is_undotted = true;
        steps += match(c, &search, mqtt_topic_of(topic, undotted));
    }
    return steps;
}

// The tree cannot read the dots of its filters as slashes, which mqtt_filters_may_overlap does.
bool mqtt_subscriptions_overlap(const struct mqtt_client *c, struct span filter, mqtt_match_fn *each,
                                void *ctx)
{
    struct search search = {.each = each, .ctx = ctx};
    return has_tree(c) && c->subscriptions.dotted_count == 0 && !has_dot(filter) &&
           topic_tree_overlap(&c->subscriptions.filters, filter, OVERLAP_LEVELS_MAX, report_chain, &search);
}

bool mqtt_subscription_uses_key(const struct mqtt_subscription *sub, uint8_t qos, struct span key)
{
    const struct mqtt_terms *t = &sub->terms;
    struct mqtt_key_storage storage;
    return !sub->node && mqtt_queue_qos(t) == qos && !mqtt_filter_is_shared(t->filter) &&
           span_equal(mqtt_binding_key(sub->client->service, t, &storage), key);
}

bool mqtt_subscriptions_use_key(const struct mqtt_client *c, uint8_t qos, struct span key)
{
    if (!has_tree(c)) {
        mqtt_subscriptions_each(sub, &c->subscriptions)
        {
            if (mqtt_subscription_uses_key(sub, qos, key)) {
                return true;
            }
        }
        return false;
    }
    for (int form = 0; form < MQTT_KEY_FORMS; form++) {
        const struct mqtt_subscription *first = map_get(&c->subscriptions.by_key[form], hash_bytes(key));
        for (const struct mqtt_subscription *sub = first; sub;) {
            if (mqtt_subscription_uses_key(sub, qos, key)) {
                return true;
            }
            sub = next_with_key(sub, form) != first ? next_with_key(sub, form) : NULL;
        }
    }
    return false;
}
