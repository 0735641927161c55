// SPDX-License-Identifier: Apache-2.0
// Listing and creating super streams over HTTP.
#include "node/base/mem.h"
#include "node/mgmt/json.h"
#include "node/protocol/stream/http/routes.h"
#include <stdlib.h>

// ---- Listing ----

static int compare_by(const json_t *a, const json_t *b, const char *column)
{
    return json_compare(json_object_get(a, column), json_object_get(b, column));
}

static int compare_super_streams(const json_t *a, const json_t *b)
{
    const int order = compare_by(a, b, "vhost");
    return order != 0 ? order : compare_by(a, b, "name");
}

// The order in which stream clients see the partitions: those without a number come last.
static int compare_partitions(const void *left, const void *right)
{
    const json_t *a = *(json_t *const *)left, *b = *(json_t *const *)right;
    int order = compare_super_streams(a, b);
    order = order != 0 ? order : !json_object_get(a, "order") - !json_object_get(b, "order");
    order = order != 0 || !json_object_get(a, "order") ? order : compare_by(a, b, "order");
    return order != 0 ? order : compare_by(a, b, "stream");
}

// Gives one object for each super stream from the rows of their partitions.
static json_t *group(json_t *rows)
{
    const size_t count = json_array_size(rows);
    json_t **sorted = mem_alloc((count + 1) * sizeof(json_t *));
    for (size_t i = 0; i < count; i++) {
        sorted[i] = json_array_get(rows, i);
    }
    qsort(sorted, count, sizeof(json_t *), compare_partitions);
    json_t *all = json_array(), *partitions = NULL;
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || compare_super_streams(sorted[i - 1], sorted[i]) != 0) {
            partitions = json_array();
            json_array_append_new(
                all, json_pack("{s:O, s:O, s:o}", "name", json_object_get(sorted[i], "name"), "vhost",
                               json_object_get(sorted[i], "vhost"), "partitions", partitions));
        }
        json_array_append_new(partitions,
                              json_pack("{s:O, s:O}", "name", json_object_get(sorted[i], "stream"),
                                        "binding_key", json_object_get(sorted[i], "binding_key")));
    }
    free(sorted);
    return all;
}

static void on_partitions(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    json_t *rows = listing_objects(r, answer, r->route->where), *all = group(rows);
    json_t *wanted = route_param(r, "name") ? json_array_get(all, 0) : all;
    json_incref(wanted);
    json_decref(all);
    json_decref(rows);
    if (wanted) {
        listing_respond(r, wanted);
    } else {
        listing_not_found(r, answer, "super stream");
    }
}

void super_streams_get(struct http_request *r)
{
    http_ask(r, listing_operation(r, r->route->verb), on_partitions);
}

// ---- Creating ----

static bool is_text_or_absent(json_t *value)
{
    return !value || json_is_null(value) ||
           (json_is_string(value) && strlen(json_string_value(value)) == json_string_length(value));
}

// Passes a field of the body on as the option of that name. What is no string goes as JSON, for the verb to
// check.
static void add_option(const struct http_request *r, json_t *operation, const char *name)
{
    json_t *value = json_object_get(r->json, name);
    if (value && !json_is_null(value)) {
        const bool is_text = is_text_or_absent(value);
        char *text = is_text ? NULL : json_dumps(value, JSON_ENCODE_ANY | JSON_COMPACT);
        operation_set(operation, name, is_text ? json_string_value(value) : text);
        free(text);
    }
}

// An unknown node is a fault of the body, and not of the path.
static void on_created(struct http_request *r, json_t *answer)
{
    if (json_object_get(answer, "unknown_node")) {
        http_fail(r, 400, "%s", json_string_value(json_object_get(answer, "error")));
    } else {
        route_changed(r, answer);
    }
}

void super_streams_put(struct http_request *r)
{
    json_t *node = json_object_get(r->json, "node");
    if (!is_text_or_absent(json_object_get(r->json, "binding-keys")) || !is_text_or_absent(node)) {
        http_fail(r, 400, "'binding-keys' and 'node' must be strings. Commas separate the keys.");
        return;
    }
    json_t *operation = route_operation(r);
    if (!operation) {
        return;
    }
    add_option(r, operation, "partitions");
    add_option(r, operation, "binding-keys");
    add_option(r, operation, "arguments");
    if (json_is_string(node)) {  // That node declares the partitions.
        json_object_set_new(operation, "node", json_deep_copy(node));
    }
    http_ask(r, operation, on_created);
}
