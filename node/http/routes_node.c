// SPDX-License-Identifier: Apache-2.0
// Routes about the cluster as a whole and its nodes.
#include "node/base/metrics.h"
#include "node/http/route.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/json.h"
#include "node/mgmt/parse.h"
#include "node/protocol/registry.h"

static void on_version(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        http_respond_json(r, 200,
                          json_deep_copy(json_object_get(json_object_get(answer, "object"), "value")));
    }
}

static void version(struct http_request *r)
{
    route_ask(r, on_version);
}

// A user who may not list the nodes gets null.
static void on_init_nodes(struct http_request *r, json_t *answer)
{
    const bool is_denied = span_equal(json_bytes(json_object_get(answer, "cause")), span_str("denied"));
    if (is_denied || !http_fail_with(r, answer)) {
        json_object_set_new(r->kept, "nodes", is_denied ? json_null() : listing_objects(r, answer, NULL));
        http_respond_json(r, 200, json_incref(r->kept));
    }
}

static void on_init_vhosts(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        json_object_set_new(r->kept, "vhosts", listing_objects(r, answer, NULL));
        http_ask(r, listing_operation(r, "list_nodes"), on_init_nodes);
    }
}

static json_t *pick(json_t *object, const char *keys)
{
    json_t *picked = json_object(), *value;
    const char *key;
    json_object_foreach(object, key, value)
    {
        if (mgmt_has_word(keys, key)) {
            json_object_set_new(picked, key, json_deep_copy(value));
        }
    }
    return picked;
}

// The operation leaves out the costly totals of each vhost unless its columns have them.
static json_t *overview_operation(struct http_request *r, const char *columns)
{
    json_t *operation = route_operation(r), *names = json_array();
    while (columns && *columns != '\0') {
        json_array_append_new(names, json_span(span_of(columns, strcspn(columns, ",."))));
        columns += strcspn(columns, ",");
        columns += *columns == ',';
    }
    json_object_set_new(operation, "columns", names);
    return operation;
}

static void get_overview(struct http_request *r)
{
    http_ask(r, overview_operation(r, http_query(r, "columns")), route_object_answered);
}

static void on_init_overview(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    json_t *overview = json_object_get(answer, "object");
    json_t *settings =
        pick(overview, "rates_mode sample_retention_policies exchange_types cluster_name cluster_tags "
                       "node_tags disable_stats default_queue_type is_op_policy_updating_enabled "
                       "enable_queue_totals");
    json_object_set_new(settings, "product_info",
                        pick(overview, "product_name product_version rabbitmq_version management_version "
                                       "erlang_version erlang_full_version"));
    json_object_set_new(settings, "definitions", pick(overview, "require_definition_json_extension"));
    r->kept = json_pack("{s:o}", "settings", settings);
    http_ask(r, listing_sorted_operation(r, "list_vhosts"), on_init_vhosts);
}

// What RabbitMQ's web interface loads first.
static void init(struct http_request *r)
{
    http_ask(r, overview_operation(r, "cluster_name"), on_init_overview);
}

// These are scripts for RabbitMQ's own web interface.
static void extensions(struct http_request *r)
{
    http_respond_json(r, 200, json_array());
}

static void respond_memory(struct http_request *r)
{
    json_t *memory = json_object_get(r->kept, "memory");
    http_respond_json(r, 200,
                      memory ? json_pack("{s:O}", "memory", memory)
                             : json_pack("{s:s}", "memory", "not_available"));
}

static void respond_relative_memory(struct http_request *r)
{
    json_t *memory = json_object_get(r->kept, "memory"), *value;
    const json_int_t total = number_or(json_object_get(memory, "total"), "rss", 0);
    const char *category;
    json_object_foreach(memory, category, value)
    {
        if (json_is_integer(value) && total > 0) {
            json_integer_set(value, (json_integer_value(value) * 100 + total - 1) / total);
        }
    }
    json_object_del(memory, "strategy");
    json_object_set_new(memory, "total", json_integer(100));
    respond_memory(r);
}

static void memory(struct http_request *r)
{
    listing_find(r, respond_memory);
}

static void relative_memory(struct http_request *r)
{
    listing_find(r, respond_relative_memory);
}

static void ask_node(struct http_request *r, json_t *operation, http_answer_fn *next)
{
    json_object_set_new(operation, "node", json_string(route_param(r, "node")));
    http_ask(r, operation, next);
}

// The versions of a protocol share one entry.
static void add_attempts(json_t *attempts, const char *protocol, json_int_t good, json_int_t bad)
{
    for (size_t i = 0; i < json_array_size(attempts); i++) {
        json_t *entry = json_array_get(attempts, i);
        if (strcmp(json_string_value(json_object_get(entry, "protocol")), protocol) == 0) {
            good += number_or(entry, "auth_attempts_succeeded", 0);
            bad += number_or(entry, "auth_attempts_failed", 0);
            json_array_remove(attempts, i);
            break;
        }
    }
    json_array_append_new(attempts,
                          json_pack("{s:s, s:I, s:I, s:I}", "protocol", protocol, "auth_attempts", good + bad,
                                    "auth_attempts_failed", bad, "auth_attempts_succeeded", good));
}

static void on_metrics(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    json_t *attempts = json_array(), *counters;
    const char *protocol;
    json_object_foreach(json_object_get(json_object_get(answer, "object"), "protocols"), protocol, counters)
    {
        const json_int_t good = number_or(counters, metrics_client_names[METRIC_AUTH_SUCCEEDED], 0);
        const json_int_t bad = number_or(counters, metrics_client_names[METRIC_AUTH_FAILED], 0);
        if (good + bad > 0) {
            add_attempts(attempts, protocol_unversioned_label(protocol), good, bad);
        }
    }
    listing_respond(r, attempts);
}

static void auth_attempts(struct http_request *r)
{
    ask_node(r, route_operation(r), on_metrics);
}

static void on_sources(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        listing_respond(r, json_incref(json_object_get(json_object_get(answer, "object"), "attempts")));
    }
}

static void attempts_by_source(struct http_request *r)
{
    json_t *operation = route_operation(r);
    json_object_set_new(json_object_get(operation, "options"), "by-source", json_string("true"));
    ask_node(r, operation, on_sources);
}

static void reset_auth_attempts(struct http_request *r)
{
    ask_node(r, route_operation(r), route_changed);
}

static void reset_statistics(struct http_request *r)
{
    json_t *operation = route_operation(r);
    if (route_param(r, "node")) {
        json_object_set_new(operation, "node", json_string(route_param(r, "node")));
    } else {
        operation_set(operation, "all", "true");
    }
    http_ask(r, operation, route_changed);
}

static void on_settings(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    struct buf text = {0};
    json_t *rows = json_object_get(answer, "rows");
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const char *key = "", *value = "";
        json_unpack(json_array_get(rows, i), "[s, s]", &key, &value);
        buf_printf(&text, "%s = %s\n", key, value);
    }
    http_respond(r, 200, "text/plain; charset=utf-8", &text);
}

static void effective_settings(struct http_request *r)
{
    http_ask(r, listing_operation(r, r->route->verb), on_settings);
}

const struct http_route http_node_routes[] = {
    {"GET", "overview", get_overview, .verb = "overview"},
    {"GET", "whoami", route_object, .verb = "whoami"},
    {"GET", "version", version, "server_version", .is_public = true},
    {"GET", "init", init, .verb = "overview"},
    {"GET", "extensions", extensions, .verb = NULL},
    {"GET", "cluster-name", route_object, .verb = "cluster_name"},
    {"PUT", "cluster-name", route_change, "set_cluster_name", .inputs = "name"},
    {"DELETE", "reset", reset_statistics, .verb = "reset_stats_db"},
    {"DELETE", "reset/:node", reset_statistics, .verb = "reset_stats_db"},
    {"GET", "config/effective", effective_settings, "environment", .columns = "key value"},
    {"GET", "cluster-map", route_object, .verb = "cluster_map"},
    {"GET", "nodes", route_list, .verb = "list_nodes"},
    {"GET", "nodes/:name", route_one, .verb = "list_nodes"},
    {"GET", "nodes/:name/memory", memory, .verb = "list_nodes"},
    {"GET", "nodes/:name/memory/relative", relative_memory, .verb = "list_nodes"},
    {"GET", "auth/backends", route_list, .verb = "list_auth_backends"},
    {"DELETE", "auth/cache", route_change, .verb = "clear_auth_backend_cache"},
    {"GET", "auth/attempts/:node", auth_attempts, .verb = "local_metrics"},
    {"GET", "auth/attempts/:node/source", attempts_by_source, .verb = "list_node_auth_attempt_stats"},
    {"DELETE", "auth/attempts/:node", reset_auth_attempts, .verb = "reset_node_auth_attempt_metrics"},
    {"DELETE", "auth/attempts/:node/source", reset_auth_attempts, .verb = "reset_node_auth_attempt_metrics"},
    {"GET", "feature-flags", route_list, .verb = "list_feature_flags"},
    {"PUT", "feature-flags/:name/enable", route_change, "enable_feature_flag", .inputs = "name"},
    {"GET", "compatibility-report", route_list, .verb = "compatibility_report"},
    {"GET", "compatibility-report/:vhost", route_list, .verb = "compatibility_report"},
    {"GET", "deprecated-features", route_list, .verb = "list_deprecated_features"},
    {"GET", "deprecated-features/used", route_list, "list_deprecated_features", .where = "usage=used"},
    {0},
};
