// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/over_url.h"
#include "node/base/escape.h"
#include "node/mgmt/json.h"
#include "node/mgmt/json_parse.h"
#include "node/mgmt/mgmt.h"
#include "node/mgmt/parse.h"

// A field that an operation reads is closed until it is named here.
static const char common_fields[] = "verb args options node body attachment columns query where whole_uris "
                                    "check_permission stepwise resume progress";
// Only the operations of backup and restore read these, and all of those need the administrator tag.
static const char backup_fields[] = "format queue queue_is_base64 type cut has_poison vhosts binding "
                                    "keeps_deadlines is_compared lists_skipped";

static json_t *refusal(int exit_code, const char *cause, json_t *text)
{
    return json_pack("{s:i, s:s, s:o}", "exit", exit_code, "cause", cause, "error", text);
}

json_t *over_url_refuse_verb(const char *verb)
{
    const struct mgmt_op *op = mgmt_op_find(verb);
    if (op && (op->flags & MGMT_OVER_URL)) {
        return NULL;
    }
    if (!op) {
        return refusal(EXIT_USAGE, "invalid",
                       json_sprintf("Command '%s' not found", escape_name(span_str(verb)).text));
    }
    return refusal(EXIT_UNAVAILABLE, "denied",
                   json_sprintf("'%s' is not available over --url or WARREN_URL. Run it without them on a "
                                "node's host.",
                                op->name));
}

bool over_url_takes_option(const struct mgmt_op *op, const char *name)
{
    const char *usage = op->usage;
    for (struct mgmt_usage_item item; mgmt_usage_next(&usage, &item);) {
        if (item.is_option && span_equal(item.name, span_str(name))) {
            return true;
        }
    }
    return mgmt_has_word("vhost timeout brief", name);
}

static bool has_only_strings(json_t *object)
{
    for (void *it = json_object_iter(object); it; it = json_object_iter_next(object, it)) {
        if (!json_is_string(json_object_iter_value(it))) {
            return false;
        }
    }
    return json_is_object(object);
}

static bool takes_field(const char *name, json_t *value)
{
    if (mgmt_has_word("where resume", name)) {
        return has_only_strings(value);
    }
    return mgmt_has_word(common_fields, name) || mgmt_has_word(backup_fields, name);
}

// An option that is unknown here may be a newer client's filter, so it is never just dropped.
static bool check_inputs(const struct mgmt_op *op, json_t *request, struct buf *why)
{
    const char *name;
    json_t *value;
    json_object_foreach(request, name, value)
    {
        if (!takes_field(name, value)) {
            buf_printf(why, "a request over --url cannot have this '%s'", escape_name(span_str(name)).text);
            return false;
        }
    }
    json_object_foreach(json_object_get(request, "options"), name, value)
    {
        if (!over_url_takes_option(op, name)) {
            buf_printf(why, "%s has no option --%s on this node", op->name, escape_name(span_str(name)).text);
            return false;
        }
    }
    return true;
}

json_t *over_url_refuse(json_t *request)
{
    struct buf why = {0};
    json_t *answer = NULL;
    if (mgmt_parse_shape(request, &why)) {
        const char *verb = json_string_value(json_object_get(request, "verb"));
        answer = over_url_refuse_verb(verb);
        if (answer || check_inputs(mgmt_op_find(verb), request, &why)) {
            return answer;
        }
    }
    buf_u8(&why, '\0');
    json_t *reason = json_text((const char *)why.ptr);
    answer = refusal(EXIT_USAGE, "invalid",
                     json_sprintf("Error (argument validation): %s", json_string_value(reason)));
    json_decref(reason);
    buf_deinit(&why);
    return answer;
}

struct span over_url_line(struct span body)
{
    const uint8_t *end = body.len > 0 ? memchr(body.ptr, '\n', body.len) : NULL;
    return end ? span_of(body.ptr, (size_t)(end - body.ptr) + 1) : body;
}

json_t *over_url_decode(struct span body)
{
    const struct span line = over_url_line(body);
    json_t *object = json_parse(line, JSON_REJECT_DUPLICATES, NULL);
    if (!json_is_object(object) || json_announced_bytes(object) != body.len - line.len) {
        json_decref(object);
        return NULL;
    }
    json_attach(object, span_of(body.ptr + line.len, body.len - line.len));
    return object;
}
