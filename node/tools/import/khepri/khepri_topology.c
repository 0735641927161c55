// SPDX-License-Identifier: Apache-2.0
// The transactions on exchanges, queues and bindings (khepri_function.h).
//
// The bindings with one source, destination and routing key share a node, as the keys of a map. Before 4.3, a
// transaction deletes what depends on a queue or exchange. From then on, keep-while conditions do.
#include "node/tools/import/khepri/khepri_function.h"

static_assert((int)EXCHANGE_NAME_AT == (int)AMQQUEUE_NAME_AT, "name_of serves both");

static const struct term *name_of(const struct term *record)
{
    return term_at(record, EXCHANGE_NAME_AT);
}

static struct khepri_node *get_resource(struct khepri_tree *tree, const struct term *name)
{
    return khepri_get(tree, khepri_resource_path(tree, name));
}

static const struct term *bindings_from(struct khepri_tree *tree, const struct term *name)
{
    const struct khepri_names names = {.vhost = term_at(name, RESOURCE_VHOST_AT),
                                       .exchange = term_at(name, RESOURCE_NAME_AT)};
    return khepri_path_of(tree, IMPORT_BINDING, names);
}

static const struct term *bindings_to(struct khepri_tree *tree, const struct term *name)
{
    const struct khepri_names names = {.vhost = term_at(name, RESOURCE_VHOST_AT),
                                       .kind = term_at(name, RESOURCE_KIND_AT),
                                       .name = term_at(name, RESOURCE_NAME_AT)};
    return khepri_path_of(tree, IMPORT_BINDING, names);
}

static bool has_bindings(struct khepri_tree *tree, const struct khepri_node *exchange)
{
    // The nodes for the kinds of destinations say the same as the bindings below them, and are at most two.
    struct term kinds = *bindings_from(tree, name_of(exchange->data));
    kinds.count -= 2;
    return khepri_find(tree, &kinds) != NULL;
}

static bool is_auto_delete(const struct khepri_node *exchange)
{
    return exchange && term_is_atom(term_at(exchange->data, EXCHANGE_AUTO_DELETE_AT), "true");
}

// ---- deleting ----

// Adds the auto-delete exchanges that lose their last binding to `pending`.
static void remove_bindings_to(struct khepri_tree *tree, const struct term *name,
                               struct khepri_nodes *pending)
{
    if (!khepri_resource_path(tree, name)) {
        khepri_unknown(tree, "name of a queue or exchange", NULL);
        return;
    }
    const struct khepri_nodes sets = khepri_match(tree, bindings_to(tree, name));
    for (size_t i = 0; i < sets.count; i++) {
        khepri_remove(tree, sets.items[i]);
        struct khepri_node *source =
            get_resource(tree, term_at(term_at(sets.items[i]->data, 0), BINDING_SOURCE_AT));
        if (is_auto_delete(source) && !has_bindings(tree, source)) {
            khepri_nodes_add(tree, pending, source);
        }
    }
}

static void delete_pending(struct khepri_tree *tree, struct khepri_nodes *pending)
{
    for (size_t next = 0; next < pending->count; next++) {
        const struct term *name = name_of(pending->items[next]->data);
        khepri_remove(tree, pending->items[next]);
        if (term_is_atom(term_at(name, RESOURCE_KIND_AT), "exchange")) {
            khepri_delete(tree, bindings_from(tree, name));
        }
        remove_bindings_to(tree, name, pending);
    }
}

void khepri_delete_resource(struct khepri_tree *tree, struct khepri_node *node)
{
    struct khepri_nodes pending = {0};
    if (node) {
        khepri_nodes_add(tree, &pending, node);
    }
    delete_pending(tree, &pending);
}

static void unbind_destination(struct khepri_call *c)
{
    struct khepri_nodes pending = {0};
    remove_bindings_to(c->tree, c->values[0], &pending);
    delete_pending(c->tree, &pending);
}

static void delete_exchange(struct khepri_call *c)
{
    khepri_call(c->tree, KHEPRI_EXCHANGE_DELETION, c->values[1], get_resource(c->tree, c->values[0]));
}

static void delete_subject(struct khepri_call *c)
{
    khepri_delete_resource(c->tree, c->subject);
}

static void delete_subject_if_unused(struct khepri_call *c)
{
    if (!has_bindings(c->tree, c->subject)) {
        delete_subject(c);
    }
}

// All bindings of the vhost lie below its exchanges.
static void delete_exchanges_of_vhost(struct khepri_call *c)
{
    const struct term *path =
        khepri_path_of(c->tree, IMPORT_EXCHANGE, (struct khepri_names){.vhost = c->values[0]});
    const struct khepri_nodes exchanges = khepri_match(c->tree, path);
    for (size_t i = 0; i < exchanges.count; i++) {
        if (!exchanges.items[i]->data && c->tree->machine_version < 2) {
            return;  // Before 4.2, the transaction fails on what a deleted exchange has left behind.
        }
    }
    khepri_delete(c->tree, path);
}

static void delete_queue(struct khepri_call *c)
{
    struct khepri_node *queue = get_resource(c->tree, c->values[0]);
    const struct term *conditions = c->values[2];
    for (uint32_t i = 0; i < term_count(conditions); i++) {
        if (!khepri_is_met(c->tree, term_at(conditions, i), queue)) {
            return;
        }
    }
    khepri_delete_resource(c->tree, queue);
}

// It has the queue's path twice, once with conditions.
static void delete_queue_by_path(struct khepri_call *c)
{
    if (khepri_get(c->tree, c->values[0])) {
        khepri_delete_resource(c->tree, khepri_get(c->tree, c->values[1]));
    }
}

// Each is {Path, Version, Name}, or {Path, Name} with the version as a condition.
static void delete_queues(struct khepri_call *c)
{
    for (uint32_t i = 0; i < term_count(c->values[0]); i++) {
        const struct term *item = term_at(c->values[0], i);
        struct khepri_node *queue = khepri_get(c->tree, term_at(item, 0));
        int64_t version = 0;
        if (queue && (!term_i64(term_at(item, 1), &version) || version == queue->version)) {
            khepri_delete_resource(c->tree, queue);
        }
    }
}

// ---- writing records ----

static void put_records(struct khepri_call *c)
{
    for (uint32_t i = 0; i < term_count(c->values[0]); i++) {
        const struct term *record = term_at(c->values[0], i);
        khepri_put(c->tree, khepri_resource_path(c->tree, name_of(record)), record, NULL);
    }
}

// The first condition that fails ends it, and the earlier writes stay.
static void put_at_paths(struct khepri_call *c)
{
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(c->values[0], &pos));) {
        if (!khepri_put(c->tree, &pair[0], &pair[1], NULL)) {
            return;
        }
    }
}

// A change of a record's policy raises its version, which later commands test.
static void apply_policies(struct khepri_call *c)
{
    for (size_t list = 0; list < 2; list++) {
        for (uint32_t i = 0; i < term_count(c->values[list]); i++) {
            const struct term *change = term_at(c->values[list], i), *queue = term_get(change, "queue");
            if (!term_is_atom(change, "no_change")) {
                struct khepri_node *subject =
                    get_resource(c->tree, name_of(queue ? queue : term_get(change, "exchange")));
                khepri_call(c->tree, queue ? KHEPRI_QUEUE_CHANGE : KHEPRI_EXCHANGE_CHANGE,
                            term_get(change, "update_function"), subject);
            }
        }
    }
}

static void set_exchange_policy(struct khepri_call *c)
{
    struct term *exchange = khepri_edit(c);
    exchange[EXCHANGE_POLICY_AT] = *c->values[0];
    exchange[EXCHANGE_OPERATOR_POLICY_AT] = *c->values[1];
    exchange[EXCHANGE_DECORATORS_AT] = *c->values[2];
    khepri_save(c, exchange);
}

static void set_queue_policy(struct khepri_call *c)
{
    struct term *queue = khepri_edit(c), *version = &queue[AMQQUEUE_POLICY_VERSION_AT];
    queue[AMQQUEUE_POLICY_AT] = *c->values[0];
    queue[AMQQUEUE_OPERATOR_POLICY_AT] = *c->values[1];
    queue[AMQQUEUE_DECORATORS_AT] = *c->values[2];
    if (term_is(version, TERM_INTEGER) && version->integer < INT64_MAX) {
        version->integer++;
    }
    khepri_save(c, queue);
}

// ---- bindings ----

// Returns whether the binding is new and was written.
static bool put_binding(struct khepri_tree *tree, const struct term *binding, const struct term *path,
                        const struct term *options)
{
    const struct khepri_node *node = khepri_get(tree, path);
    const struct term *before = node ? node->data : NULL, nothing = term_of(TERM_LIST, 0, NULL);
    if (term_find(before, binding)) {
        return false;
    }
    const struct term set = khepri_map_with(tree, before, binding, &nothing);
    return khepri_put(tree, path, &set, term_get(options, "keep_while")) != NULL;
}

static void bind(struct khepri_call *c)
{
    put_binding(c->tree, c->values[0], c->values[1], NULL);
}

static void bind_with_options(struct khepri_call *c)
{
    put_binding(c->tree, c->values[0], c->values[1], c->values[2]);
}

// From 4.3.6, it also gives an auto-delete source its keep-while condition.
static void bind_and_tie_source(struct khepri_call *c)
{
    const struct term *options = c->values[2];
    if (put_binding(c->tree, c->values[0], c->values[1], options) && term_get(options, "keep_while")) {
        struct khepri_node *source = get_resource(c->tree, name_of(c->values[3]));
        if (is_auto_delete(source)) {
            khepri_keep_while(source, NULL, true);
        }
    }
}

// In 3.13, the move from Mnesia also has the path of the source, which is the shorter one.
static void bind_if_source_exists(struct khepri_call *c)
{
    const struct term *a = c->values[1], *b = c->values[2];
    if (get_resource(c->tree, c->values[3])) {
        put_binding(c->tree, c->values[0], term_count(a) > term_count(b) ? a : b, NULL);
    }
}

// Returns the source if the binding was removed.
static struct khepri_node *remove_binding(struct khepri_call *c)
{
    struct khepri_tree *tree = c->tree;
    const struct term *binding = c->values[0];
    struct khepri_node *node = khepri_get(tree, c->values[1]);
    struct khepri_node *source = get_resource(tree, term_at(binding, BINDING_SOURCE_AT));
    struct khepri_node *destination = get_resource(tree, term_at(binding, BINDING_DESTINATION_AT));
    if (!khepri_call(tree, KHEPRI_UNBIND_CHECK, c->values[2], destination) || !source || !destination ||
        !node || !term_find(node->data, binding)) {
        return NULL;
    }
    const struct term rest = khepri_map_with(tree, node->data, binding, NULL);
    if (rest.count > 0) {
        khepri_set_data(tree, node, &rest);
    } else {
        khepri_remove(tree, node);
    }
    return source;
}

static void unbind(struct khepri_call *c)
{
    remove_binding(c);
}

static void unbind_and_auto_delete(struct khepri_call *c)
{
    struct khepri_node *source = remove_binding(c);
    if (is_auto_delete(source) && !has_bindings(c->tree, source)) {
        khepri_delete_resource(c->tree, source);
    }
}

// Only its owner may unbind an exclusive queue.
static void check_owner(struct khepri_call *c)
{
    const struct term *record = c->subject->data, *owner = term_at(record, AMQQUEUE_OWNER_AT);
    if (term_is_atom(term_at(record, 0), "amqqueue")) {
        c->is_refused = !term_is_atom(owner, "none") && !term_equal(owner, c->values[0]);
    }
}

static struct khepri_node *destination_of(struct khepri_tree *tree, const struct khepri_node *set)
{
    return khepri_find(tree,
                       khepri_resource_path(tree, term_at(term_at(set->data, 0), BINDING_DESTINATION_AT)));
}

// The feature flag of 4.3 gives keep-while conditions to what exists. It fails as a whole if one does not
// hold.
static void tie_all(struct khepri_call *c)
{
    struct khepri_tree *tree = c->tree;
    const struct khepri_nodes sets =
        khepri_match(tree, khepri_path_of(tree, IMPORT_BINDING, (struct khepri_names){0}));
    for (size_t i = 0; i < sets.count; i++) {
        if (!destination_of(tree, sets.items[i])) {
            return;
        }
    }
    for (size_t i = 0; i < sets.count; i++) {
        struct khepri_node *set = sets.items[i];
        struct khepri_node *source = get_resource(tree, term_at(term_at(set->data, 0), BINDING_SOURCE_AT));
        khepri_keep_while(set, destination_of(tree, set), false);
        if (is_auto_delete(source)) {
            khepri_keep_while(source, NULL, true);
        }
    }
}

const struct khepri_function khepri_topology_functions[] = {
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:delete_in_khepri/2", "resource horus_fun", delete_exchange},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:delete/2", "resource horus_fun", delete_exchange},
    {KHEPRI_EXCHANGE_DELETION, "rabbit_db_exchange:unconditional_delete_in_khepri", "", delete_subject},
    {KHEPRI_EXCHANGE_DELETION, "rabbit_db_exchange:conditional_delete_in_khepri", "",
     delete_subject_if_unused},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:delete_all_in_khepri/1", "binary", delete_exchanges_of_vhost},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:delete_all/1", "binary", delete_exchanges_of_vhost},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:recover_in_khepri/1", "list", put_records},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:recover/1", "list", put_records},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:set_in_khepri/1", "list", put_records},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:set/1", "list", put_records},

    {KHEPRI_TRANSACTION, "rabbit_db_queue:delete_in_khepri/2", "resource boolean", delete_queue},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:delete_in_khepri/3", "resource boolean list", delete_queue},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:delete_if/3", "list list resource boolean", delete_queue_by_path},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:do_delete_transient_queues_in_khepri/2", "list", delete_queues},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:set_many_in_khepri/1", "list", put_records},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:update_durable_in_khepri/2", "list", put_at_paths},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:update_durable/2", "list", put_at_paths},

    {KHEPRI_TRANSACTION, "rabbit_db_policy:update_in_khepri/3", "list list", apply_policies},
    {KHEPRI_TRANSACTION, "rabbit_db_policy:update/3", "list list", apply_policies},
    {KHEPRI_EXCHANGE_CHANGE, "rabbit_policy:get_updated_exchange/2", "any any any", set_exchange_policy},
    {KHEPRI_QUEUE_CHANGE, "rabbit_policy:update_queue/3", "any any any", set_queue_policy},

    {KHEPRI_TRANSACTION, "rabbit_db_binding:create_in_khepri/2", "binding list exchange boolean resource",
     bind},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:create_in_khepri/2", "binding list exchange boolean", bind},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:create/2", "binding list map exchange boolean",
     bind_with_options},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:create/2", "binding list map exchange boolean boolean",
     bind_and_tie_source},
    {KHEPRI_TRANSACTION, "rabbit_db_binding_m2k_converter:copy_to_khepri/3", "binding list list resource",
     bind_if_source_exists},
    {KHEPRI_TRANSACTION, "rabbit_db_binding_m2k_converter:copy_to_khepri/3", "binding list", bind},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:delete_in_khepri/2", "binding list horus_fun resource resource",
     unbind_and_auto_delete},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:delete_v1/2", "binding list horus_fun resource resource",
     unbind_and_auto_delete},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:delete_v2/2", "binding list horus_fun resource resource", unbind},
    {KHEPRI_TRANSACTION, "rabbit_db_binding:delete_for_destination/1", "resource", unbind_destination},
    {KHEPRI_UNBIND_CHECK, "rabbit_channel:binding_action/10", "any", check_owner},
    {KHEPRI_UNBIND_CHECK, "rabbit_channel:binding_action/4", "any", check_owner},
    {KHEPRI_UNBIND_CHECK, "rabbit_binding:remove/2", "", NULL},
    {KHEPRI_UNBIND_CHECK, "rabbit_sharding_shard:binding_action/6", "", NULL},
    {KHEPRI_TRANSACTION, "rabbit_db_queue:tie_binding_to_dest_with_keep_while_cond_enable/1", "any", tie_all},

    // These keep counters of federation, rings of consistent hashing, and the processes of links.
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:next_serial_in_khepri/1", "resource", NULL},
    {KHEPRI_TRANSACTION, "rabbit_db_exchange:next_serial/1", "resource", NULL},
    {KHEPRI_TRANSACTION, "rabbit_db_ch_exchange:delete_bindings_in_khepri/2", "list horus_fun", NULL},
    {KHEPRI_TRANSACTION, "rabbit_db_ch_exchange:delete_bindings/2", "list horus_fun", NULL},
    {KHEPRI_TRANSACTION, "rabbit_db_msup:update_all_in_khepri/2", "list any", NULL},
    {KHEPRI_TRANSACTION, "rabbit_db_msup:update_all/2", "list any", NULL},
    {0},
};
