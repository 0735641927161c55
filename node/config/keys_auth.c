// SPDX-License-Identifier: Apache-2.0
// The keys of backends.h: the chains of authentication back ends, and the cache.
//
// The chains are read before all other keys, because they decide which back ends' keys have an effect.
#include "node/config/loader.h"

#define CACHE_NAMES "cache|rabbit_auth_backend_cache"

#define CONFIG_OWNER struct config_chain_entry

const struct config_key config_chain_keys[] = {
    {"*", KEY_TEXT(both), NULL,
     "A back end that is asked about logins: `internal`, `oauth2`, `ldap`, `http` or `cache`, or the name of "
     "RabbitMQ's module. NAME is a number, and they are asked in that order. The default is `internal`."},
    {"*.authn", KEY_TEXT(authn), NULL, "The back end that checks the credentials in that step."},
    {"*.authz", KEY_TEXT(authz), NULL, "The back end that gives the permissions in that step."},
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct config_auth

const struct config_key config_cached_backend_keys[] = {
    {"cached_backend", KEY_TEXT(cached.both), NULL,
     "The back end whose answers `cache` keeps. The default is `internal`."},
    {"cached_backend.authn", KEY_TEXT(cached.authn), NULL, "The one that checks the credentials."},
    {"cached_backend.authz", KEY_TEXT(cached.authz), NULL, "The one that gives the permissions."},
    KEY_END,
};

const struct config_key config_auth_keys[] = {
    {"auth_cache.cache_ttl", KEY_U32(cache_ttl_ms, 0, INT32_MAX), "15000",
     "How long an answer is kept, in ms."},
    {"auth_cache.cache_refusals", KEY_BOOL(caches_refusals), "false",
     "Keeps refusals as well. Errors are never kept."},
    {"warren.auth.cache_bytes", KEY_U64(cache_bytes_max, 4 << 10, 1 << 30), "16M",
     "The most memory for the cache. Beyond it, the oldest answers go.", KEY_PER_NODE},
    {"warren.auth.permission_ttl", KEY_U32(permission_ttl_ms, 100, INT32_MAX), "60000",
     "How long a connection keeps a permission that the HTTP or LDAP back end has given, in ms."},
    KEY_END,
};

static const char *origin_of(struct loader *l, const char *prefix, const struct config_chain_entry *e,
                             const char *value, const char **key)
{
    const char *part = value == e->authn ? ".authn" : value == e->authz ? ".authz" : "";
    *key = config_text(l->config, "%s%s%s", prefix, e->name ? e->name : "", part);
    return node_config_origin(l->config, *key);
}

// The name of the back end for one half of a step. A half that is not set is like the other one.
static const char *name_for(const struct config_chain_entry *e, bool is_authz)
{
    const char *own = is_authz ? e->authz : e->authn, *other = is_authz ? e->authn : e->authz;
    return own ? own : e->both ? e->both : other ? other : "internal";
}

static enum rc refuse_name(struct loader *l, const char *origin, const char *key, const char *value)
{
    struct buf names = {0};
    const struct config_backend *b;
    for (uint32_t i = 0; (b = l->sources->backends(i)); i++) {
        buf_printf(&names, i > 0 ? ", %s" : "%s", b->name);
    }
    const enum rc rc = loader_fail(l, origin, "the value '%s' of '%s' is not valid (expected %.*s%s)", value,
                                   key, (int)names.len, (const char *)names.ptr,
                                   span_starts_with(span_str(key), "auth_cache") ? "" : " or cache");
    buf_deinit(&names);
    return rc;
}

static enum rc resolve_part(struct loader *l, const char *prefix, const struct config_chain_entry *e,
                            bool is_authz, struct config_chain_part *out)
{
    struct config_auth *auth = &l->config->auth;
    const char *value = name_for(e, is_authz);
    struct span name = span_of(value, strcspn(value, "#"));
    out->is_cached = choice_index(span_str(CACHE_NAMES), name) >= 0;
    if (out->is_cached) {
        auth->is_cache_used = true;
        prefix = "auth_cache.cached_backend";
        e = &auth->cached;
        value = name_for(e, is_authz);
        name = span_of(value, strcspn(value, "#"));
    }
    const struct config_backend *b;
    for (uint8_t i = 0; (b = l->sources->backends(i)); i++) {
        if (span_equal(name, span_str(b->name)) ||
            (b->aliases && choice_index(span_str(b->aliases), name) >= 0)) {
            out->backend = i;
            auth->used |= 1u << i;
            return RC_OK;
        }
    }
    const char *key, *origin = origin_of(l, prefix, e, value, &key);
    return refuse_name(l, origin, key, value);
}

static enum rc resolve_chain(struct loader *l, const char *prefix, struct config_chain *chain)
{
    static const struct config_chain_entry internal = {0};
    if (chain->entries.count > CONFIG_CHAIN_STEPS_MAX) {
        return loader_fail(l, node_config_origin_under(l->config, prefix), "'%s*' has more than %d steps",
                           prefix, CONFIG_CHAIN_STEPS_MAX);
    }
    do {
        const uint32_t i = chain->steps_count++;
        const struct config_chain_entry *e = i < chain->entries.count ? chain->entries.items[i] : &internal;
        TRY(resolve_part(l, prefix, e, false, &chain->steps[i].authn));
        TRY(resolve_part(l, prefix, e, true, &chain->steps[i].authz));
    } while (chain->steps_count < chain->entries.count);
    return RC_OK;
}

bool key_is_of_chain(const char *key)
{
    const struct span name = span_str(key);
    return span_starts_with(name, "auth_backends.") ||
           span_starts_with(name, "http_dispatch.auth_backends.") ||
           span_starts_with(name, "auth_cache.cached_backend");
}

enum rc derive_chains(struct loader *l)
{
    struct config_auth *auth = &l->config->auth;
    if (!l->sources->backends) {
        return RC_OK;
    }
    TRY(resolve_chain(l, "auth_backends.", &auth->clients));
    if (auth->http.entries.count == 0) {
        auth->http = auth->clients;
        return RC_OK;
    }
    return resolve_chain(l, "http_dispatch.auth_backends.", &auth->http);
}

enum rc derive_backends(struct loader *l)
{
    struct node_config *c = l->config;
    const struct config_backend *b;
    for (uint32_t i = 0; l->sources->backends && (b = l->sources->backends(i)); i++) {
        TRY(c->auth.used >> i & 1 && b->derive ? b->derive(l, c->auth.settings[i]) : RC_OK);
    }
    for (uint32_t i = 0; l->sources->backends && !c->auth.is_cache_used && i < c->settings_count; i++) {
        struct config_setting *s = &c->settings[i];
        const bool is_of_cache = span_starts_with(span_str(s->key), "auth_cache.") ||
                                 strcmp(s->key, "warren.auth.cache_bytes") == 0;
        if (is_of_cache && !s->is_ignored && strcmp(s->origin, "default") != 0) {
            loader_warn(l, s->origin, "'%s' has no effect in Warren, because " FOREIGN_UNUSED_BACKEND,
                        s->key);
        }
    }
    return RC_OK;
}
