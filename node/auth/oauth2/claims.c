// SPDX-License-Identifier: Apache-2.0
#include "node/auth/oauth2/claims.h"
#include "node/auth/oauth2/scopes.h"
#include "node/auth/oauth2/token.h"

static const double TIME_MAX_MS = 9e15;  // A later time counts as this one.

// As in RabbitMQ, one text may name several audiences.
static bool is_addressed_to(const json_t *audience, struct span id)
{
    bool is_found = span_equal(token_text(audience), id);
    for (size_t i = 0; i < json_array_size(audience); i++) {
        is_found |= span_equal(token_text(json_array_get(audience, i)), id);
    }
    for (struct span rest = token_text(audience); rest.len > 0;) {
        is_found |= span_equal(token_take(&rest, ' '), id);
    }
    return is_found;
}

const char *claims_find_server(const struct oauth2_settings *settings, const json_t *claims, uint32_t *server)
{
    uint32_t named = 0, lenient = 0;
    for (uint32_t i = 0; i < settings->servers.count; i++) {
        const struct server_settings *s = settings->servers.items[i];
        if (is_addressed_to(json_object_get(claims, "aud"), span_str(s->id))) {
            named++;
            *server = i;
        } else if (!setting_is_on(s->verify_aud)) {
            lenient++;
            *server = named > 0 ? *server : i;
        }
    }
    if (named > 1) {
        return "the token's aud names several resource servers";
    }
    if (named == 0 && lenient > 1) {
        return "the token's aud names no resource server, and several have verify_aud = false";
    }
    return named + lenient > 0 ? NULL : "the token's aud does not contain the resource_server_id";
}

static struct span name_of(const struct server_settings *server, const json_t *claims)
{
    static char *usual[] = {"sub", "client_id"};
    const struct config_list names =
        server->name_claims.count > 0 ? server->name_claims : (struct config_list){usual, 2};
    for (uint32_t i = 0; i < names.count; i++) {
        const json_t *name = json_object_get(claims, names.items[i]);
        if (json_is_string(name)) {
            return token_text(name);
        }
    }
    return span_str("unknown");  // As in RabbitMQ.
}

static int64_t milliseconds_of(const json_t *seconds)
{
    const double ms = json_number_value(seconds) * 1000;
    return ms < 0 ? 0 : ms < TIME_MAX_MS ? (int64_t)ms : (int64_t)TIME_MAX_MS;
}

const char *claims_to_principal(const struct server_settings *server, const json_t *claims, int64_t now_ms,
                                uint32_t clock_skew_s, struct principal *user)
{
    if (!principal_set_name(user, name_of(server, claims))) {
        return "the name in the token is empty or longer than 255 bytes";
    }
    const json_t *end = json_object_get(claims, "exp"), *start = json_object_get(claims, "nbf");
    if ((end && !json_is_number(end)) || (start && !json_is_number(start))) {
        return "the token's exp or nbf is not a number";
    }
    if (!end && setting_is_on(server->require_exp)) {
        return "the token has no exp (see require_exp)";
    }
    if (end && milliseconds_of(end) <= now_ms) {
        return "the token has expired";
    }
    if (start && milliseconds_of(start) > now_ms + (int64_t)clock_skew_s * 1000) {
        return "the token is not valid yet (see its nbf and the node's clock)";
    }
    user->expires_at_ms = end ? milliseconds_of(end) : 0;
    json_t *scopes = scopes_collect(server, claims);
    const bool fits = scopes_grant(server, scopes, claims, user);
    json_decref(scopes);
    return fits ? NULL : "the token has more than 2048 scopes, or they are larger than 256 KiB";
}
