// SPDX-License-Identifier: Apache-2.0
#include "node/tools/admin/admin_request.h"
#include "node/base/percent.h"
#include <strings.h>

#define BINDING "bindings/{vhost}/e/{source}/{destination_type}/{destination}"
#define DECLARE(kind, path, ...) {"declare", kind, "PUT", path, __VA_ARGS__, NULL}
#define DELETE(kind, path, required) {"delete", kind, "DELETE", path, required, "", NULL, NULL}
#define LIST(kind, path, columns) {"list", kind, "GET", path, "", "", NULL, columns}

// clang-format off
static const struct admin_command commands[] = {
    DECLARE("exchange", "exchanges/{vhost}/{name}", "name type", "durable auto_delete internal arguments",
            "{\"durable\": true}"),
    DECLARE("queue", "queues/{vhost}/{name}", "name", "durable auto_delete arguments node queue_type",
            "{\"durable\": true}"),
    {"declare", "binding", "POST", BINDING, "source destination", "destination_type routing_key arguments",
     "{\"destination_type\": \"queue\", \"routing_key\": \"\"}", NULL},
    DECLARE("vhost", "vhosts/{name}", "name", "tracing", NULL),
    DECLARE("user", "users/{name}", "name tags", "password password_hash hashing_algorithm", NULL),
    DECLARE("permission", "permissions/{vhost}/{user}", "vhost user configure write read", "", NULL),
    DECLARE("parameter", "parameters/{component}/{vhost}/{name}", "component name value", "", NULL),
    DECLARE("policy", "policies/{vhost}/{name}", "name pattern definition", "priority apply-to", NULL),
    DECLARE("operator_policy", "operator-policies/{vhost}/{name}", "name pattern definition",
            "priority apply-to", NULL),
    DECLARE("vhost_limit", "vhost-limits/{vhost}/{name}", "vhost name value", "", NULL),

    DELETE("exchange", "exchanges/{vhost}/{name}", "name"),
    DELETE("queue", "queues/{vhost}/{name}", "name"),
    {"delete", "binding", "DELETE", BINDING "/{properties_key}", "source destination_type destination",
     "properties_key", "{\"properties_key\": \"~\"}", NULL},
    DELETE("vhost", "vhosts/{name}", "name"),
    DELETE("user", "users/{name}", "name"),
    DELETE("permission", "permissions/{vhost}/{user}", "vhost user"),
    DELETE("parameter", "parameters/{component}/{vhost}/{name}", "component name"),
    DELETE("policy", "policies/{vhost}/{name}", "name"),
    DELETE("operator_policy", "operator-policies/{vhost}/{name}", "name"),
    DELETE("vhost_limit", "vhost-limits/{vhost}/{name}", "vhost name"),
    {"purge", "queue", "DELETE", "queues/{vhost}/{name}/contents", "name", "", NULL, NULL},

    LIST("exchanges", "exchanges/{vhost}", "name type"),
    LIST("queues", "queues/{vhost}", "name messages"),
    LIST("bindings", "bindings/{vhost}", "source destination routing_key"),
    LIST("vhosts", "vhosts", "name messages"),
    LIST("users", "users", "name tags"),
    LIST("permissions", "permissions", "vhost user configure read write"),
    LIST("parameters", "parameters", "vhost name component value"),
    LIST("policies", "policies", "vhost name apply-to definition pattern priority"),
    LIST("operator_policies", "operator-policies", "vhost name apply-to definition pattern priority"),
    LIST("vhost_limits", "vhost-limits", "vhost value"),

    {"publish", "", "POST", "exchanges/{vhost}/{exchange}/publish", "routing_key",
     "exchange payload payload_encoding properties",
     "{\"exchange\": \"amq.default\", \"payload_encoding\": \"string\", \"properties\": {}}", NULL},
    {"get", "", "POST", "queues/{vhost}/{queue}/get", "queue", "count ackmode encoding payload_file",
     "{\"count\": 1, \"ackmode\": \"ack_requeue_true\", \"encoding\": \"auto\"}", NULL},

    {"import", NULL, "POST", "definitions/{vhost}", "", "", NULL, NULL},
    {"export", NULL, "GET", "definitions/{vhost}", "", "", NULL, NULL},
};
// clang-format on
enum { COMMANDS = sizeof(commands) / sizeof(commands[0]) };

static const char json_arguments[] = "arguments count definition priority properties value";
static const char boolean_arguments[] = "durable auto_delete internal tracing";

struct span admin_next_name(const char **names)
{
    const struct span name = span_of(*names, strcspn(*names, " "));
    *names += name.len + ((*names)[name.len] == ' ');
    return name;
}

static bool has_name(const char *names, struct span wanted)
{
    for (struct span name; (name = admin_next_name(&names)).len > 0;) {
        if (span_equal(name, wanted)) {
            return true;
        }
    }
    return false;
}

static bool is_bare(const struct admin_command *c)
{
    return c->kind && c->kind[0] == '\0';
}

static void describe_arguments(struct buf *out, const char *names, bool is_optional)
{
    for (struct span name; (name = admin_next_name(&names)).len > 0;) {
        buf_printf(out, is_optional ? " [%.*s=]" : " %.*s=", (int)name.len, (const char *)name.ptr);
    }
}

void admin_commands_describe(struct buf *out)
{
    for (const struct admin_command *c = commands; c < commands + COMMANDS; c++) {
        buf_printf(out, "  %s%s%s%s", c->verb, is_bare(c) ? "" : " ", c->kind ? c->kind : "FILE",
                   c->columns ? " [COLUMN...]" : "");
        describe_arguments(out, c->required, false);
        describe_arguments(out, c->optional, true);
        buf_u8(out, '\n');
    }
}

static const struct admin_command *find_command(const char *verb, const char *kind)
{
    for (const struct admin_command *c = commands; c < commands + COMMANDS; c++) {
        const bool has_kind = kind && (!c->kind || strcmp(c->kind, kind) == 0);
        if (strcmp(c->verb, verb) == 0 && (is_bare(c) || has_kind)) {
            return c;
        }
    }
    return NULL;
}

// ---- Arguments ----

// NULL if the text does not fit the argument.
static json_t *value_of(struct span name, const char *text)
{
    if (has_name(json_arguments, name)) {
        return json_loads(text, JSON_DECODE_ANY, NULL);
    }
    if (has_name(boolean_arguments, name)) {
        const bool is_true = strcasecmp(text, "true") == 0;
        return is_true || strcasecmp(text, "false") == 0 ? json_boolean(is_true) : NULL;
    }
    return json_string(text);
}

static bool read_argument(struct admin_request *r, const char *word, struct buf *why)
{
    const struct span name = span_of(word, strcspn(word, "="));
    if (word[name.len] != '=') {
        buf_printf(why, "arguments are written as NAME=VALUE");
        return false;
    }
    if (!has_name(r->command->required, name) && !has_name(r->command->optional, name)) {
        buf_printf(why, "'%s%s%s' has no argument '%.*s'", r->command->verb, is_bare(r->command) ? "" : " ",
                   r->command->kind, (int)name.len, word);
        return false;
    }
    if (json_object_setn_new(r->body, word, name.len, value_of(name, word + name.len + 1)) != 0) {
        buf_printf(why, "%.*s must be %s", (int)name.len, word,
                   has_name(json_arguments, name) ? "JSON" : "true or false");
        return false;
    }
    return true;
}

static bool has_required(const struct admin_request *r, struct buf *why)
{
    const char *names = r->command->required;
    for (struct span name; (name = admin_next_name(&names)).len > 0;) {
        if (!json_object_getn(r->body, (const char *)name.ptr, name.len)) {
            buf_printf(why, "the argument %.*s= is missing", (int)name.len, (const char *)name.ptr);
            return false;
        }
    }
    // Without either, the request would take the password of an existing user away.
    if (has_name(r->command->optional, span_str("password")) && !json_object_get(r->body, "password") &&
        !json_object_get(r->body, "password_hash")) {
        buf_printf(why, "the argument password= or password_hash= is missing");
        return false;
    }
    return true;
}

// Some arguments have another form in the API.
static bool translate(json_t *body, struct buf *why)
{
    json_t *queue_type = json_object_get(body, "queue_type");
    if (queue_type) {
        if (!json_object_get(body, "arguments")) {
            json_object_set_new(body, "arguments", json_object());
        }
        json_object_set(json_object_get(body, "arguments"), "x-queue-type", queue_type);
        json_object_del(body, "queue_type");
    }
    if (json_is_string(json_object_get(body, "exchange")) &&
        json_string_length(json_object_get(body, "exchange")) == 0) {
        json_object_set_new(body, "exchange", json_string("amq.default"));
    }
    const char *destination = json_string_value(json_object_get(body, "destination_type"));
    if (destination && strcmp(destination, "queue") != 0 && strcmp(destination, "exchange") != 0) {
        buf_printf(why, "destination_type must be queue or exchange");
        return false;
    }
    if (destination) {
        json_object_set_new(body, "destination_type", json_stringn(destination, 1));
    }
    return true;
}

// Whether no earlier argument has given the same name another value.
static bool is_single(const struct admin_options *o, size_t position, struct buf *why)
{
    const char *word = admin_word(o, position);
    const size_t name_len = strcspn(word, "=");
    for (size_t i = 1; i < position; i++) {
        if (strncmp(admin_word(o, i), word, name_len + 1) == 0 && strcmp(admin_word(o, i), word) != 0) {
            buf_printf(why, "the argument %.*s= is given twice with different values", (int)name_len, word);
            return false;
        }
    }
    return true;
}

static bool read_arguments(struct admin_request *r, const struct admin_options *o, struct buf *why)
{
    r->body = json_loads(r->command->defaults ? r->command->defaults : "{}", 0, NULL);
    for (size_t i = is_bare(r->command) ? 1 : 2; admin_word(o, i); i++) {
        if (!is_single(o, i, why) || !read_argument(r, admin_word(o, i), why)) {
            return false;
        }
    }
    return has_required(r, why) && translate(r->body, why);
}

// ---- The request ----

// Takes the arguments that the path has out of the body. Without a vhost, its segment is left out.
static bool make_path(struct admin_request *r, const char *vhost, struct buf *why)
{
    for (const char *p = r->command->path; *p != '\0'; p++) {
        if (*p != '{') {
            buf_u8(&r->path, (uint8_t)*p);
            continue;
        }
        const char *name = p + 1;
        const size_t len = strcspn(name, "}");
        const char *value = json_string_value(json_object_getn(r->body, name, len));
        value = value ? value : vhost;
        if (value && value[0] == '\0') {
            buf_printf(why, "%.*s must not be empty", (int)len, name);
            return false;
        }
        if (value) {
            percent_encode(&r->path, span_str(value), PERCENT_UNRESERVED);
        } else {
            r->path.len--;
        }
        json_object_deln(r->body, name, len);
        p = name + len;
    }
    buf_u8(&r->path, '\0');
    return true;
}

static bool read_file(struct admin_request *r, const char *path, struct buf *why)
{
    json_error_t error;
    r->body = json_load_file(path, JSON_ALLOW_NUL, &error);
    if (!r->body && error.line > 0) {
        buf_printf(why, "%s is not JSON in line %d", path, error.line);
    } else if (!r->body) {
        buf_printf(why, "%s", error.text);
    }
    return r->body != NULL;
}

bool admin_request_init(struct admin_request *r, const struct admin_options *o, struct buf *why)
{
    *r = (struct admin_request){.command = find_command(admin_word(o, 0), admin_word(o, 1))};
    const struct admin_command *c = r->command;
    if (!c || (!c->kind && admin_word(o, 2))) {
        buf_printf(why, "Warren's rabbitmqadmin has no such command. See 'rabbitmqadmin help', or use "
                        "rabbitmqctl.");
        return false;
    }
    const char *vhost = admin_option(o, "vhost", NULL);
    if (c->kind && !c->columns) {
        vhost = vhost ? vhost : admin_option(o, "declare_vhost", "/");
        return read_arguments(r, o, why) && make_path(r, vhost, why);
    }
    const bool sends_file = strcmp(c->method, "POST") == 0;
    return make_path(r, vhost, why) && (!sends_file || read_file(r, admin_word(o, 1), why));
}

void admin_request_deinit(struct admin_request *r)
{
    buf_deinit(&r->path);
    json_decref(r->body);
    if (r->payload_file) {
        fclose(r->payload_file);
    }
}
