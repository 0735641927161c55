// SPDX-License-Identifier: Apache-2.0
// Turns a request into its route's operation, and the operation's answer into a status.
#include "node/http/route.h"
#include "node/mgmt/json.h"
#include "node/mgmt/parse.h"
#include <stdio.h>

const char *route_param(const struct http_request *r, const char *name)
{
    return json_string_value(json_object_get(r->params, name));
}

struct span route_name(const struct http_request *r, const char *name)
{
    return json_bytes(json_object_get(r->params, name));
}

static json_t *find_input(const struct http_request *r, struct span name)
{
    json_t *sources[] = {r->params, r->json, r->query};
    for (size_t i = 0; i < sizeof(sources) / sizeof(sources[0]); i++) {
        json_t *value = json_object_getn(sources[i], (const char *)name.ptr, name.len);
        if (value && !json_is_null(value)) {
            return value;
        }
    }
    return NULL;
}

// Whether the body and the query give an input different values.
static bool is_ambiguous(const struct http_request *r, struct span name)
{
    json_t *in_body = json_object_getn(r->json, (const char *)name.ptr, name.len);
    json_t *in_query = json_object_getn(r->query, (const char *)name.ptr, name.len);
    return in_body && in_query && !json_is_null(in_body) && !json_equal(in_body, in_query);
}

static bool check_text(struct http_request *r, const char *name, json_t *value)
{
    if (!json_is_string(value)) {
        http_fail(r, 400, "'%s' must be given as a string", name);
        return false;
    }
    if (strlen(json_string_value(value)) < json_string_length(value)) {
        http_fail(r, 400, "'%s' must not contain a NUL", name);
        return false;
    }
    return true;
}

// Sets an option that may have several values, from the query and the body together.
static bool add_filter(struct http_request *r, json_t *operation, const char *name)
{
    json_t *values = http_query_all(r, name), *in_body = json_object_get(r->json, name);
    if (json_array_size(values) == 0 && http_query(r, name)) {
        json_array_append_new(values, json_string(""));  // It has no "=".
    }
    if (json_array_size(in_body) > 0) {
        json_array_extend(values, in_body);
    } else if (in_body && !json_is_null(in_body)) {
        json_array_append(values, in_body);
    }
    bool ok = true;
    for (size_t i = 0; ok && i < json_array_size(values); i++) {
        ok = check_text(r, name, json_array_get(values, i));
    }
    if (ok && json_array_size(values) > 0) {
        json_t *value = json_array_size(values) == 1 ? json_array_get(values, 0) : values;
        json_object_set_new(json_object_get(operation, "options"), name, json_deep_copy(value));
    }
    json_decref(values);
    return ok;
}

static bool add_input(struct http_request *r, json_t *operation, struct span name)
{
    const bool is_option = name.ptr[0] == '-';
    name = is_option ? span_of(name.ptr + 2, name.len - 2) : name;
    char key[64];
    snprintf(key, sizeof(key), "%.*s", SPAN_TEXT(name));
    if (is_option && mgmt_option_combines(key)) {
        return add_filter(r, operation, key);
    }
    if (is_ambiguous(r, name)) {
        return http_refuse_repeated(r, key);
    }
    json_t *value = find_input(r, name);
    // An argument may be a name with a NUL.
    if ((is_option ? value != NULL : !json_is_string(value)) && !check_text(r, key, value)) {
        return false;
    }
    if (!is_option) {
        json_array_append_new(json_object_get(operation, "args"), json_deep_copy(value));
    } else if (value) {
        struct buf option = {0};  // The API writes vhost_pattern for --vhost-pattern.
        for (size_t i = 0; i < name.len; i++) {
            buf_u8(&option, name.ptr[i] == '_' ? '-' : name.ptr[i]);
        }
        json_object_setn_new(json_object_get(operation, "options"), (const char *)option.ptr, option.len,
                             json_deep_copy(value));
        buf_deinit(&option);
    }
    return true;
}

json_t *route_operation(struct http_request *r)
{
    json_t *operation = http_operation(r, r->route->verb);
    operation_set(operation, "vhost", route_param(r, "vhost"));
    for (const char *word = r->route->inputs; word && *word != '\0';) {
        const size_t len = strcspn(word, " ");
        if (!add_input(r, operation, span_of(word, len))) {
            json_decref(operation);
            return NULL;
        }
        word += len + (word[len] == ' ');
    }
    return operation;
}

void route_ask(struct http_request *r, http_answer_fn *next)
{
    json_t *operation = route_operation(r);
    if (operation) {
        http_ask(r, operation, next);
    }
}

void route_add_body(struct http_request *r, json_t *operation)
{
    json_object_update_new(r->json, json_deep_copy(r->params));
    json_object_set_new(operation, "document", r->json);
    r->json = NULL;
}

// "warnings" has every line, if there are several.
static json_t *report_of(json_t *answer)
{
    json_t *all = json_object_get(answer, "warnings");
    return json_pack("{s:O*, s:O*, s:O*, s:O*, s:o}", "message", json_object_get(answer, "message"),
                     "created", json_object_get(answer, "created"), "removed",
                     json_object_get(answer, "removed"), "removed_others",
                     json_object_get(answer, "removed_others"), "warnings",
                     all ? json_incref(all) : json_pack("[O*]", json_object_get(answer, "warning")));
}

void route_changed(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    const bool is_created = json_is_true(json_object_get(answer, "created"));
    const unsigned status = r->route->status ? r->route->status : is_created ? 201 : 204;
    if (http_wants_report(r)) {
        http_respond_json(r, status == 204 ? 200 : status, report_of(answer));
    } else {
        http_respond(r, status, NULL, NULL);
    }
}

void route_change(struct http_request *r)
{
    route_ask(r, route_changed);
}

void route_put(struct http_request *r)
{
    json_t *operation = route_operation(r);
    if (operation) {
        route_add_body(r, operation);
        http_ask(r, operation, route_changed);
    }
}

void route_object_answered(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        listing_note_missing(r, answer);
        listing_respond(r, json_incref(json_object_get(answer, "object")));
    }
}

void route_object(struct http_request *r)
{
    route_ask(r, route_object_answered);
}
