// SPDX-License-Identifier: Apache-2.0
// Finds the scopes in a token: in `scope`, in Keycloak's permissions, in the configured claims, behind
// aliases, and in the details of a rich authorization request (RFC 9396).
#include "node/auth/oauth2/scopes.h"
#include "node/auth/oauth2/token.h"
#include "node/broker/access/wildcard.h"

struct collector {
    const struct server_settings *server;
    json_t *scopes;
    struct buf text;  // A scope that is being put together.
};

static void keep(struct collector *c, struct span scope)
{
    if (scope.len > 0 && json_object_size(c->scopes) <= SCOPES_MAX) {
        json_object_setn_new_nocheck(c->scopes, (const char *)scope.ptr, scope.len, json_null());
    }
}

static void keep_if_prefixed(struct collector *c, struct span scope)
{
    const size_t len = strlen(c->server->scope_prefix);
    if (scope.len > len && span_starts_with(scope, c->server->scope_prefix)) {
        keep(c, span_of(scope.ptr + len, scope.len - len));
    }
}

// What an alias stands for is not looked up again.
static void add(struct collector *c, struct span scope)
{
    keep_if_prefixed(c, scope);
    for (uint32_t i = 0; i < c->server->aliases.count; i++) {
        const struct config_entry *alias = c->server->aliases.items[i];
        if (span_equal(span_str(alias->name), scope)) {
            for (struct span rest = span_str(alias->value); rest.len > 0;) {
                keep_if_prefixed(c, token_take(&rest, ' '));
            }
        }
    }
}

// The value is a list, or a text with spaces.
static void each_scope(struct collector *c, const json_t *value,
                       void (*each)(struct collector *, struct span))
{
    for (size_t i = 0; i < json_array_size(value); i++) {
        each(c, token_text(json_array_get(value, i)));
    }
    for (struct span rest = token_text(value); rest.len > 0;) {
        each(c, token_take(&rest, ' '));
    }
}

// An object at the end of the path has scopes without a prefix for each resource server.
static void add_value(struct collector *c, const json_t *value)
{
    each_scope(c, value, add);
    each_scope(c, json_object_get(value, c->server->id), keep);
}

// A list on the way is searched item by item. A claim's own name may have dots, as a URL has.
static void add_at(struct collector *c, const json_t *object, struct span path)
{
    add_value(c, json_object_getn(object, (const char *)path.ptr, path.len));
    const struct span name = token_take(&path, '.');
    const json_t *inner = path.len > 0 ? json_object_getn(object, (const char *)name.ptr, name.len) : NULL;
    for (size_t i = 0; i < json_array_size(inner); i++) {
        add_at(c, json_array_get(inner, i), path);
    }
    if (json_is_object(inner)) {
        add_at(c, inner, path);
    }
}

// ---- rich authorization requests ----

enum { CLUSTER, VHOST, QUEUE, EXCHANGE, ROUTING_KEY, ATTRIBUTES };
enum { PERMISSIONS = 3, ACTIONS = 7 };
static const char actions[] = "configure|write|read|administrator|monitoring|policymaker|management";

// These fields have one text or a list of texts.
static size_t count_of(const json_t *value)
{
    return json_is_string(value) ? 1 : json_array_size(value);
}

static struct span text_at(const json_t *value, size_t i)
{
    return token_text(json_is_string(value) ? value : json_array_get(value, i));
}

// Reads "cluster:C/vhost:V/queue:Q". Returns false if the location is not in this cluster or is ambiguous.
static bool read_location(struct collector *c, struct span text, struct span out[ATTRIBUTES])
{
    unsigned given = 0;
    for (int i = 0; i < ATTRIBUTES; i++) {
        out[i] = span_str(scopes_are_regexes(c->server) ? ".*" : "*");
    }
    while (text.len > 0) {
        struct span value = token_take(&text, '/');
        const int i =
            choice_index(span_str("cluster|vhost|queue|exchange|routing-key"), token_take(&value, ':'));
        if (i >= 0) {
            out[i] = value;
            given |= 1U << i;
        }
    }
    if (!(given >> QUEUE & 1)) {
        out[QUEUE] = out[EXCHANGE];
    } else if ((given >> EXCHANGE & 1) && !span_equal(out[QUEUE], out[EXCHANGE])) {
        return false;
    }
    c->text.len = 0;
    return (given >> CLUSTER & 1) && scope_part_pattern(out[CLUSTER], NULL, &c->text) &&
           wildcard_matches((const char *)c->text.ptr, span_str(WILDCARD_VHOST), span_str(c->server->id));
}

static void add_actions(struct collector *c, unsigned wanted, const struct span location[ATTRIBUTES])
{
    struct span names = span_str(actions);
    for (int i = 0; i < ACTIONS; i++) {
        const struct span name = token_take(&names, '|');
        c->text.len = 0;
        buf_printf(&c->text, "%s%.*s", i < PERMISSIONS ? "" : "tag:", (int)name.len, (const char *)name.ptr);
        if (i < PERMISSIONS) {
            buf_u8(&c->text, ':');
            buf_span_bytes(&c->text, location[VHOST]);
            buf_u8(&c->text, '/');
            buf_span_bytes(&c->text, location[QUEUE]);
            buf_u8(&c->text, '/');
            buf_span_bytes(&c->text, location[ROUTING_KEY]);
        }
        if (wanted >> i & 1) {
            keep(c, buf_span(&c->text));
        }
    }
}

static void add_detail(struct collector *c, const json_t *detail)
{
    const json_t *names = json_object_get(detail, "actions"),
                 *locations = json_object_get(detail, "locations");
    unsigned wanted = 0;
    for (size_t i = 0; i < count_of(names); i++) {
        const int action = choice_index(span_str(actions), text_at(names, i));
        wanted |= action >= 0 ? 1U << action : 0;
    }
    for (size_t i = 0; i < count_of(locations); i++) {
        struct span location[ATTRIBUTES];
        if (read_location(c, text_at(locations, i), location)) {
            add_actions(c, wanted, location);
        }
    }
}

json_t *scopes_collect(const struct server_settings *server, const json_t *claims)
{
    struct collector c = {.server = server, .scopes = json_object()};
    each_scope(&c, json_object_get(claims, "scope"), add);
    add_at(&c, claims, span_str("authorization.permissions.scopes"));
    for (struct span paths = span_str(server->additional_scopes_key ? server->additional_scopes_key : "");
         paths.len > 0;) {
        const struct span path = token_take(&paths, ' ');
        if (path.len > 0) {
            add_at(&c, claims, path);
        }
    }
    const json_t *details = server->type ? json_object_get(claims, "authorization_details") : NULL;
    for (size_t i = 0; i < json_array_size(details); i++) {
        const json_t *detail = json_array_get(details, i);
        if (span_equal(token_text(json_object_get(detail, "type")), span_str(server->type))) {
            add_detail(&c, detail);
        }
    }
    buf_deinit(&c.text);
    return c.scopes;
}
