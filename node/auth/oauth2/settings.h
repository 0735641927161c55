// SPDX-License-Identifier: Apache-2.0
// The keys under auth_oauth2. and management.oauth_ (docs/reference/oauth2.md). All strings belong to the
// configuration.
//
// Each of the three structs exists once for the keys without a name, and once for each named group. A group
// has no defaults in its table, so its switches are texts: "true", "false", or NULL if they are not set.
#pragma once
#include "node/config/key.h"

// Who signs tokens.
struct provider_settings {
    char *name;  // NULL for the keys without a name.
    char *issuer, *jwks_uri, *old_jwks_uri;
    char *authorization_endpoint, *token_endpoint, *end_session_endpoint;
    char *discovery_path;
    struct config_groups discovery_params;  // struct config_entry
    struct config_groups key_files;         // struct config_entry
    struct config_groups key_texts;         // struct config_entry
    char *default_key;
    struct config_list algorithms;  // Empty: all.
    char *verify_iss, *verify_discovered_issuer;
    struct config_list token_issuers;
    char *verify, *old_verify, *proxy;
    struct config_integer depth;
    struct config_tls tls;  // Its files are keys, and the rest is derived.

    // Derived.
    char *discovery_url;  // NULL without an issuer.
    bool is_used;
    bool needs_token_endpoint;  // The console's sign-in uses it.
};

// How the console gets a token for a resource server.
struct sign_in_settings {
    char *name;
    char *id, *label, *disabled;
    char *provider_url, *metadata_url;
    char *client_id, *client_secret, *scopes, *response_type, *logon_type;
    struct config_groups authorization_params, token_params;  // struct config_entry
};

// What tokens are for, and how their claims are read. After loading, it has what it inherits.
struct server_settings {
    char *name;
    char *id, *type, *scope_prefix, *additional_scopes_key, *provider_name;
    char *verify_aud, *require_exp, *scope_syntax;
    struct config_list name_claims;
    struct config_groups aliases;                    // struct config_entry: a role and its scopes.
    struct config_groups alias_names, alias_scopes;  // The numbered form, which is added to `aliases`.

    // Derived.
    struct provider_settings *provider;
    struct sign_in_settings sign_in;
    bool has_sign_in;
};

struct oauth2_settings {
    struct provider_settings provider;
    struct server_settings server;
    struct sign_in_settings sign_in;
    struct config_groups providers, servers, sign_ins;  // After loading, `servers` has the unnamed one too.
    uint32_t key_refresh_s, clock_skew_s;
    bool is_sign_in_enabled, hides_password_form;
};

// The value of a switch that is on unless it is set to false.
static inline bool setting_is_on(const char *value)
{
    return !value || strcmp(value, "false") != 0;
}
static inline bool sign_in_starts_at_provider(const struct sign_in_settings *s)
{
    return s->logon_type && strcmp(s->logon_type, "idp_initiated") == 0;
}

// keys.c
extern const struct config_section oauth2_sections[];
extern const struct foreign_key oauth2_foreign_keys[];
// settings.c
MUST_USE enum rc oauth2_derive(struct loader *l, void *settings);
