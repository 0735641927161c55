// SPDX-License-Identifier: Apache-2.0
// The route of update_queue. Its body becomes the options of the command, which the audit log shows.
#include "node/http/routes_queue_update.h"
#include "node/mgmt/json.h"

enum { BODY_MAX_BYTES = 512 << 10 };  // As for the arguments of a declaration.

static bool read_set(json_t *set, json_t *values)
{
    for (void *at = json_object_iter(set); at; at = json_object_iter_next(set, at)) {
        json_t *value = json_object_iter_value(at);
        if (json_is_null(value)) {
            return false;
        }
        struct buf text = {0};
        buf_printf(&text, "%s=", json_object_iter_key(at));
        if (json_is_string(value)) {
            buf_printf(&text, "%s", json_string_value(value));
        } else {
            json_append(&text, value);
        }
        json_array_append_new(values, json_span(buf_span(&text)));
        buf_deinit(&text);
    }
    return json_is_object(set);
}

static bool read_unset(json_t *unset, json_t *values)
{
    for (size_t i = 0; i < json_array_size(unset); i++) {
        if (!json_is_string(json_array_get(unset, i))) {
            return false;
        }
        json_array_append_new(values, json_copy(json_array_get(unset, i)));
    }
    return json_is_array(unset);
}

// Returns false if the field is unknown or has the wrong type.
static bool read_field(const char *key, json_t *value, json_t *options)
{
    static const char *const FLAGS[][2] = {
        {"dry_run", "dry-run"}, {"accept_loss", "accept-loss"}, {"forget_previous", "forget-previous"}};
    for (size_t i = 0; i < sizeof(FLAGS) / sizeof(FLAGS[0]); i++) {
        if (strcmp(key, FLAGS[i][0]) == 0) {
            if (json_is_true(value)) {
                json_object_set_new(options, FLAGS[i][1], json_string("true"));
            }
            return json_is_boolean(value);
        }
    }
    json_t *values = json_array();
    const bool is_valid = (strcmp(key, "set") == 0 && read_set(value, values)) ||
                          (strcmp(key, "unset") == 0 && read_unset(value, values));
    if (is_valid && json_array_size(values) > 0) {
        json_object_set(options, key, values);
    }
    json_decref(values);
    return is_valid;
}

static void on_updated(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        listing_respond(r, json_incref(json_object_get(answer, "object")));
    }
}

static json_t *list_or_empty(json_t *object, const char *key)
{
    return json_object_get(object, key) ? json_incref(json_object_get(object, key)) : json_array();
}

static void on_planned(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        json_t *plan = json_object_get(answer, "object");
        listing_respond(r, json_pack("{s:[], s:o, s:o, s:o}", "changes", "cuts", list_or_empty(plan, "cuts"),
                                     "risks", list_or_empty(plan, "risks"), "notes",
                                     list_or_empty(plan, "summary")));
    }
}

// A field that is misspelt or misplaced must not turn a dry run into a change.
static void update(struct http_request *r, bool is_plan)
{
    if (json_object_size(r->query) > 0) {
        http_fail(r, 400, "this route takes its options in the body");
        return;
    }
    // The options are a second copy of the body.
    if (json_dumpb(r->json, NULL, 0, JSON_COMPACT) > BODY_MAX_BYTES) {
        http_fail(r, 413, "the request is too large: an update may have at most %d KiB",
                  BODY_MAX_BYTES >> 10);
        return;
    }
    json_t *operation = route_operation(r);
    if (!operation) {
        return;
    }
    json_t *options = json_object_get(operation, "options");
    for (void *at = json_object_iter(r->json); at; at = json_object_iter_next(r->json, at)) {
        if (!read_field(json_object_iter_key(at), json_object_iter_value(at), options)) {
            // The operation refuses that, once it has checked the user.
            json_object_set_new(operation, "invalid_field", json_string(json_object_iter_key(at)));
            break;
        }
    }
    json_object_set_new(operation, "document", r->json);
    r->json = NULL;
    if (is_plan) {
        operation_set(operation, "dry-run", "true");
        json_object_set_new(operation, "is_plan", json_true());
    }
    http_ask(r, operation, is_plan ? on_planned : on_updated);
}

void route_update_queue(struct http_request *r)
{
    update(r, false);
}

void route_plan_queue_update(struct http_request *r)
{
    update(r, true);
}
