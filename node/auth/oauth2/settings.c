// SPDX-License-Identifier: Apache-2.0
// Checks the settings as a whole, and gives each resource server what it inherits.
#include "node/auth/oauth2/settings.h"
#include "node/auth/oauth2/signing_key.h"
#include "node/config/loader.h"
#include "node/net/url.h"

#define INHERIT(to, from, field) ((to)->field = (to)->field ? (to)->field : (from)->field)
#define INHERIT_LIST(to, from, field) ((to)->field = (to)->field.count > 0 ? (to)->field : (from)->field)

// The first setting under `prefix` that is not a default, or NULL.
static const struct config_setting *first_under(const struct loader *l, const char *prefix)
{
    for (uint32_t i = 0; i < l->config->settings_count; i++) {
        const struct config_setting *s = &l->config->settings[i];
        if (span_starts_with(span_str(s->key), prefix) && strcmp(s->origin, "default") != 0) {
            return s;
        }
    }
    return NULL;
}

static const char *origin_under(const struct loader *l, const char *prefix)
{
    const struct config_setting *s = first_under(l, prefix);
    return s ? s->origin : NULL;
}

// The setting that `value` came from. Fields point at the values of their settings.
static const struct config_setting *setting_of(const struct loader *l, const char *value)
{
    uint32_t i = 0;
    while (l->config->settings[i].value != value) {
        i++;
        assert(i < l->config->settings_count);
    }
    return &l->config->settings[i];
}

static enum rc check_url(struct loader *l, const char *url, bool needs_https)
{
    if (!url || (needs_https ? url_is_https(url) : url_origin(url).len > 0)) {
        return RC_OK;
    }
    const struct config_setting *s = setting_of(l, url);
    return loader_fail(l, s->origin,
                       "'%s' must be an address that starts with %s, without quotes, blanks or a user",
                       s->key, needs_https ? "https://" : "https:// or http://");
}

// ---- providers ----

static char *discovery_url(struct node_config *c, const char *base, const char *path,
                           const struct config_groups *params)
{
    const char *given_query = base + strcspn(base, "?");
    int len = (int)(given_query - base);
    len -= base[len - 1] == '/';
    struct buf query = {0};
    buf_printf(&query, "%s", given_query + (*given_query == '?'));
    for (uint32_t i = 0; params && i < params->count; i++) {
        const struct config_entry *e = params->items[i];
        url_add_parameter(&query, span_str(e->name), span_str(e->value));
    }
    buf_u8(&query, '\0');
    path = path ? path + (path[0] == '/') : ".well-known/openid-configuration";
    char *url = config_text(c, "%.*s/%s%s%s", len, base, path, query.len > 1 ? "?" : "", (char *)query.ptr);
    buf_deinit(&query);
    return url;
}

static enum rc check_key_files(struct loader *l, const struct provider_settings *p)
{
    enum rc rc = RC_OK;
    for (uint32_t i = 0; rc == RC_OK && i < p->key_files.count; i++) {
        const struct config_entry *file = p->key_files.items[i];
        struct buf why = {0};
        struct signing_key *key = signing_key_from_file(file->name, file->value, &why);
        if (!key) {
            const struct config_setting *s = setting_of(l, file->value);
            rc = loader_fail(l, s->origin, "cannot use %s, the value of '%s': %.*s", file->value, s->key,
                             (int)why.len, (const char *)why.ptr);
        }
        signing_key_release(key);
        buf_deinit(&why);
    }
    return rc;
}

static enum rc check_key_texts(struct loader *l, const struct provider_settings *p)
{
    enum rc rc = RC_OK;
    for (uint32_t i = 0; rc == RC_OK && i < p->key_texts.count; i++) {
        const struct config_entry *text = p->key_texts.items[i];
        struct buf why = {0};
        struct signing_key *key = signing_key_from_text(text->name, span_str(text->value), &why);
        if (!key) {
            const struct config_setting *s = setting_of(l, text->value);
            rc = loader_fail(l, s->origin, "cannot use the value of '%s': %.*s", s->key, (int)why.len,
                             (const char *)why.ptr);
        }
        signing_key_release(key);
        buf_deinit(&why);
    }
    return rc;
}

static enum rc derive_provider(struct loader *l, struct provider_settings *p, const char *prefix)
{
    const char *const urls[] = {p->issuer,
                                p->jwks_uri,
                                p->old_jwks_uri,
                                p->token_endpoint,
                                p->end_session_endpoint,
                                p->authorization_endpoint};
    for (size_t i = 0; i < sizeof(urls) / sizeof(urls[0]); i++) {
        TRY(check_url(l, urls[i], true));
    }
    p->jwks_uri = p->jwks_uri ? p->jwks_uri : p->old_jwks_uri;
    p->verify = p->verify ? p->verify : p->old_verify;
    p->tls.is_peer_verified = !p->verify || strcmp(p->verify, "verify_peer") == 0;
    if (!p->tls.is_peer_verified) {
        loader_warn(
            l, setting_of(l, p->verify)->origin,
            "the provider's certificate is not verified, so whoever can intercept the download of its "
            "keys can log in as anyone");
    }
    if (p->depth.is_set && (p->depth.value < 0 || p->depth.value > UINT8_MAX)) {
        const char *key = config_text(l->config, "%shttps.depth", prefix);
        return loader_fail(l, origin_under(l, key), "'%s' must be a number from 0 to 255", key);
    }
    p->tls.depth = p->depth.is_set ? (uint32_t)p->depth.value : 10;
    if (p->issuer) {
        p->discovery_url = discovery_url(l->config, p->issuer, p->discovery_path, &p->discovery_params);
    } else if (p->discovery_path || p->discovery_params.count > 0) {
        loader_warn(l, origin_under(l, config_text(l->config, "%sdiscovery_", prefix)),
                    "the keys for discovery have no effect, because '%sissuer' is not set", prefix);
    }
    const bool has_keys = p->issuer || p->jwks_uri || p->key_files.count + p->key_texts.count > 0;
    if (p->is_used && !has_keys) {
        loader_warn(l, origin_under(l, prefix),
                    "no token can be verified until add_signing_key is run; set '%sissuer', 'jwks_uri' or "
                    "'signing_keys.NAME'",
                    prefix);
    } else if (!p->is_used && (has_keys || p->name)) {
        loader_warn(l, origin_under(l, prefix), "no resource server uses the provider of '%s*'", prefix);
    }
    TRY(check_key_texts(l, p));
    return check_key_files(l, p);
}

// ---- resource servers ----

static const char *entry_value(const struct config_groups *entries, const char *name)
{
    for (uint32_t i = 0; i < entries->count; i++) {
        const struct config_entry *e = entries->items[i];
        if (strcmp(e->name, name) == 0) {
            return e->value;
        }
    }
    return NULL;
}

static enum rc check_paired(struct loader *l, const struct config_groups *these,
                            const struct config_groups *others)
{
    for (uint32_t i = 0; i < these->count; i++) {
        const struct config_entry *e = these->items[i];
        if (!entry_value(others, e->name)) {
            const struct config_setting *s = setting_of(l, e->value);
            return loader_fail(l, s->origin, "'%s' is half of an alias, which needs .alias and .scope",
                               s->key);
        }
    }
    return RC_OK;
}

static enum rc merge_aliases(struct loader *l, struct server_settings *s)
{
    TRY(check_paired(l, &s->alias_names, &s->alias_scopes));
    TRY(check_paired(l, &s->alias_scopes, &s->alias_names));
    for (uint32_t i = 0; i < s->alias_names.count; i++) {
        const struct config_entry *role = s->alias_names.items[i];
        struct config_entry *alias = config_group_named(l->config, &s->aliases, role->value, sizeof(*alias));
        alias->value = config_text(l->config, "%s %s", alias->value ? alias->value : "",
                                   entry_value(&s->alias_scopes, role->name));
    }
    return RC_OK;
}

static enum rc find_provider(struct loader *l, struct oauth2_settings *all, struct server_settings *s)
{
    s->provider = s->provider_name ? NULL : &all->provider;
    for (uint32_t i = 0; !s->provider && i < all->providers.count; i++) {
        struct provider_settings *p = all->providers.items[i];
        s->provider = strcmp(p->name, s->provider_name) == 0 ? p : NULL;
    }
    if (!s->provider) {
        return loader_fail(l, setting_of(l, s->provider_name)->origin,
                           "there are no keys under 'auth_oauth2.oauth_providers.%s'", s->provider_name);
    }
    s->provider->is_used = true;
    return RC_OK;
}

static enum rc derive_server(struct loader *l, struct oauth2_settings *all, struct server_settings *s)
{
    const struct server_settings *unnamed = &all->server;
    TRY(merge_aliases(l, s));
    s->id = s->id ? s->id : s->name;
    INHERIT(s, unnamed, type);
    INHERIT(s, unnamed, scope_prefix);
    INHERIT(s, unnamed, additional_scopes_key);
    INHERIT(s, unnamed, provider_name);
    INHERIT(s, unnamed, verify_aud);
    INHERIT(s, unnamed, require_exp);
    INHERIT(s, unnamed, scope_syntax);
    INHERIT_LIST(s, unnamed, name_claims);
    INHERIT_LIST(s, unnamed, aliases);
    s->scope_prefix = s->scope_prefix ? s->scope_prefix : config_text(l->config, "%s.", s->id);
    return find_provider(l, all, s);
}

static struct server_settings *server_with_id(const struct oauth2_settings *all, const char *id)
{
    for (uint32_t i = 0; i < all->servers.count; i++) {
        struct server_settings *s = all->servers.items[i];
        if (strcmp(s->id ? s->id : s->name, id) == 0) {
            return s;
        }
    }
    return NULL;
}

// The resource server without a name becomes a group that inherits everything, unless a group has its id.
static enum rc derive_servers(struct loader *l, struct oauth2_settings *all)
{
    TRY(merge_aliases(l, &all->server));
    if (all->server.id && !server_with_id(all, all->server.id)) {
        struct server_settings *s =
            config_group_named(l->config, &all->servers, config_text(l->config, "%s", ""), sizeof(*s));
        s->id = all->server.id;
    }
    if (all->servers.count == 0) {
        return loader_fail(l, origin_under(l, "auth_backends."),
                           "the back end oauth2 needs 'auth_oauth2.resource_server_id'");
    }
    for (uint32_t i = 0; i < all->servers.count; i++) {
        struct server_settings *s = all->servers.items[i];
        TRY(derive_server(l, all, s));
        if (server_with_id(all, s->id) != s) {
            return loader_fail(
                l, origin_under(l, config_text(l->config, "auth_oauth2.resource_servers.%s.", s->name)),
                "two resource servers have the id '%s'", s->id);
        }
    }
    return RC_OK;
}

// ---- the console ----

static enum rc derive_sign_in(struct loader *l, struct oauth2_settings *all, struct server_settings *server)
{
    struct sign_in_settings *s = &server->sign_in;
    struct provider_settings *p = server->provider;
    if (!s->provider_url) {
        INHERIT(s, &all->sign_in, metadata_url);
    }
    INHERIT(s, &all->sign_in, provider_url);
    INHERIT(s, &all->sign_in, client_id);
    if (all->sign_in.client_id && strcmp(s->client_id, all->sign_in.client_id) == 0) {
        INHERIT(s, &all->sign_in, client_secret);  // Another client may be at another provider.
    }
    INHERIT(s, &all->sign_in, scopes);
    INHERIT(s, &all->sign_in, logon_type);
    INHERIT_LIST(s, &all->sign_in, authorization_params);
    INHERIT_LIST(s, &all->sign_in, token_params);
    TRY(check_url(l, s->provider_url, false));
    TRY(check_url(l, s->metadata_url, false));
    if (!s->metadata_url) {
        s->metadata_url =
            s->provider_url ? discovery_url(l->config, s->provider_url, NULL, NULL) : p->discovery_url;
    }
    s->provider_url = s->provider_url ? s->provider_url : p->issuer;
    const bool has_endpoints = s->metadata_url || (p->authorization_endpoint && p->token_endpoint);
    server->has_sign_in =
        !(s->disabled && setting_is_on(s->disabled)) &&
        (sign_in_starts_at_provider(s) ? s->provider_url != NULL : s->client_id && has_endpoints);
    if (server->has_sign_in && !sign_in_starts_at_provider(s)) {
        p->needs_token_endpoint = true;
        if (s->client_secret && !p->issuer && !p->token_endpoint) {
            return loader_fail(
                l, setting_of(l, s->client_secret)->origin,
                "with a client secret the node asks for the tokens, so the provider of '%s' needs "
                "'issuer' or 'token_endpoint'",
                server->id);
        }
    }
    return RC_OK;
}

static enum rc derive_console(struct loader *l, struct oauth2_settings *all)
{
    for (uint32_t i = 0; i < all->sign_ins.count; i++) {
        const struct sign_in_settings *s = all->sign_ins.items[i];
        struct server_settings *server = server_with_id(all, s->id ? s->id : s->name);
        if (!server) {
            const char *prefix = config_text(l->config, "management.oauth_resource_servers.%s.", s->name);
            return loader_fail(l, origin_under(l, prefix),
                               "no resource server under 'auth_oauth2.' has the id '%s'",
                               s->id ? s->id : s->name);
        }
        server->sign_in = *s;
    }
    bool has_any = false;
    for (uint32_t i = 0; i < all->servers.count; i++) {
        struct server_settings *server = all->servers.items[i];
        TRY(derive_sign_in(l, all, server));
        has_any |= server->has_sign_in;
    }
    if (!has_any) {
        loader_warn(
            l, origin_under(l, "management.oauth_enabled"),
            "'management.oauth_enabled' has no effect, because signing in to the console needs "
            "'management.oauth_client_id', and 'auth_oauth2.issuer' or 'management.oauth_provider_url'");
    }
    return RC_OK;
}

// Most of these values are free text, in which the quotes would only make every token fail.
static void warn_of_double_quotes(struct loader *l)
{
    for (uint32_t i = 0; i < l->config->settings_count; i++) {
        const struct config_setting *s = &l->config->settings[i];
        const struct span key = span_str(s->key);
        if ((span_starts_with(key, "auth_oauth2.") || span_starts_with(key, "management.oauth_")) &&
            s->is_bare && s->value[0] == '"') {
            loader_warn(l, s->origin, "the double quotes are part of the value of '%s'; use single quotes",
                        s->key);
        }
    }
}

enum rc oauth2_derive(struct loader *l, void *settings)
{
    struct oauth2_settings *all = settings;
    if (l->sources->is_lenient) {
        return RC_OK;  // warrenctl only wants to find the node.
    }
    warn_of_double_quotes(l);
    TRY(derive_servers(l, all));
    TRY(derive_provider(l, &all->provider, "auth_oauth2."));
    for (uint32_t i = 0; i < all->providers.count; i++) {
        struct provider_settings *p = all->providers.items[i];
        TRY(derive_provider(l, p, config_text(l->config, "auth_oauth2.oauth_providers.%s.", p->name)));
    }
    if (all->is_sign_in_enabled) {
        return derive_console(l, all);
    }
    if (all->sign_in.client_id || all->sign_in.provider_url || all->sign_ins.count > 0) {
        loader_warn(
            l, origin_under(l, "management.oauth_"),
            "the keys 'management.oauth_*' have no effect, because 'management.oauth_enabled' is false");
    }
    return RC_OK;
}
