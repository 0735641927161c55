// SPDX-License-Identifier: Apache-2.0
// The commands that an operator runs at random. None of them changes what clients are promised. Any answer
// will do, because other faults may strike.
#include "tests/sim/node/parts.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))

static const char *const of_cluster[] = {
    "cluster_status",
    "list_connections",
    "list_channels",
    "list_vhosts",
    "list_nodes",
    "list_links",
    "overview",
    "alarms",
    "doctor",
    "metadata_store_status",
    "list_mqtt_connections",
    "list_stomp_connections",
    "check_ready",
    "export_definitions",
    "list_amqp10_connections",
    "list_stream_connections",
    "check_if_node_is_quorum_critical",
    "force_gc",
};
static const char *const of_vhost[] = {
    "list_consumers", "list_exchanges",         "list_bindings",          "list_unresponsive_queues",
    "shovel_status",  "list_stream_consumers",  "list_stream_publishers", "force_checkpoint",
    "list_queues",    "list_retained_messages", "list_mqtt_sessions",
};
static const char *const of_queue[] = {"quorum_status", "stream_status", "peek", "reclaim_quorum_memory"};

static const char *any_of(struct world *w, const char *const *words, size_t count)
{
    return words[rng_below(&w->sim.rng, count)];
}

static const json_t *any_row(struct world *w, const json_t *answer)
{
    const json_t *rows = json_object_get(answer, "rows");
    const size_t at = json_array_size(rows) > 0 ? rng_below(&w->sim.rng, json_array_size(rows)) : 0;
    return json_array_get(rows, at);
}

// Returns the first cell of a random row, or NULL.
static const char *any_name(struct world *w, const json_t *answer)
{
    return json_string_value(json_array_get(any_row(w, answer), 0));
}

static void ask_in_vhost(struct world *w, json_t *request, world_answer_fn *done)
{
    json_object_set_new(json_object_get(request, "options"), "vhost", json_string(w->inspected_vhost));
    world_command(w, world_any_node(w), request, done, w);
}

static void inspect_a_queue(void *ctx, const json_t *answer)
{
    const char *queue = any_name(ctx, answer), *verb = any_of(ctx, of_queue, COUNT(of_queue));
    if (queue) {
        ask_in_vhost(ctx, world_request(verb, queue, strcmp(verb, "peek") == 0 ? "1" : NULL, NULL), NULL);
    }
}

static void move_a_leader(void *ctx, const json_t *answer)
{
    struct world *w = ctx;
    const char *queue = any_name(w, answer), *node = world_node_name(w, world_any_node(w));
    if (queue && w->phase == PHASE_FAULTS) {
        ask_in_vhost(w, world_request("transfer_leadership", queue, node, NULL), NULL);
    }
}

static void change_a_replica(void *ctx, const json_t *answer)
{
    struct world *w = ctx;
    const json_t *row = any_row(w, answer);
    const char *queue = json_string_value(json_array_get(row, 0));
    const char *type = json_string_value(json_array_get(row, 1));
    if (!queue || !type || w->phase != PHASE_FAULTS) {
        return;
    }
    const bool adds = sim_chance(&w->sim, 2);
    const char *verb = "move_queue";
    if (strcmp(type, "stream") == 0) {
        verb = adds ? "add_replica" : "delete_replica";
    } else if (strcmp(type, "classic") != 0) {
        verb = adds ? "add_member" : "delete_member";
    }
    ask_in_vhost(w, world_request(verb, queue, world_node_name(w, world_any_node(w)), NULL), NULL);
}

static void choose_a_vhost(void *ctx, const json_t *answer)
{
    struct world *w = ctx;
    const char *vhost = any_name(w, answer);
    if (vhost) {
        snprintf(w->inspected_vhost, sizeof(w->inspected_vhost), "%s", vhost);
    }
}

static void list_queues(struct world *w, uint32_t node, world_answer_fn *done)
{
    if (sim_chance(&w->sim, 2)) {
        world_command(w, node, world_request("list_vhosts", "name", NULL), choose_a_vhost, w);
    }
    ask_in_vhost(w, world_request("list_queues", "name", "type", "messages", NULL), done);
}

void commands_move_leaders(struct world *w, uint32_t node)
{
    if (sim_chance(&w->sim, 4)) {
        world_command(w, node, world_request("rebalance", "all", NULL), NULL, NULL);
    } else {
        list_queues(w, node, move_a_leader);
    }
}

void commands_change_replicas(struct world *w, uint32_t node)
{
    list_queues(w, node, change_a_replica);
}

void commands_inspect(struct world *w, uint32_t node)
{
    const uint64_t choice = rng_below(&w->sim.rng, 3);
    if (choice == 0) {
        list_queues(w, node, inspect_a_queue);
        return;
    }
    json_t *request = world_request(
        choice == 1 ? any_of(w, of_vhost, COUNT(of_vhost)) : any_of(w, of_cluster, COUNT(of_cluster)), NULL);
    if (sim_chance(&w->sim, 2)) {
        json_object_set_new(request, "columns", json_string("*"));
    }
    if (choice == 1) {
        ask_in_vhost(w, request, NULL);
    } else {
        world_command(w, node, request, NULL, NULL);
    }
}
