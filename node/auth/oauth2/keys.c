// SPDX-License-Identifier: Apache-2.0
// The tables of keys. Most keys exist without a name and in named groups, so each list of rows is used twice.
#include "node/auth/oauth2/settings.h"
#include "node/auth/oauth2/signing_key.h"

#define KEY_FLAG(f) KEY_CHOICE(f, "false|true")
#define VERIFY "verify_peer|verify_none"
// NOLINTBEGIN(bugprone-macro-parentheses)
#define UNNAMED(name, type, help) {name, type, NULL, help},
#define NAMED(name, type, help) {"*." name, type, NULL, help},
// NOLINTEND(bugprone-macro-parentheses)

// clang-format off
#define SERVER_KEYS(ROW) \
    ROW("resource_server_type", KEY_TEXT(type), "The `type` of the entries in `authorization_details` that count.") \
    ROW("scope_prefix", KEY_ANY_TEXT(scope_prefix), \
        "Only scopes with this prefix count. It may be `''`. The default is the resource server's id and a dot.") \
    ROW("scope_pattern_syntax", KEY_CHOICE(scope_syntax, "wildcard|regex|regexpr"), \
        "How the parts of a scope match names. The default is `wildcard`.") \
    ROW("additional_scopes_key", KEY_TEXT(additional_scopes_key), \
        "Further claims that hold scopes, as dotted paths with spaces between them.") \
    ROW("preferred_username_claims.*", KEY_LIST(name_claims, NULL), \
        "A claim that holds the user's name. The default is `sub`, then `client_id`.") \
    ROW("scope_aliases.*", KEY_MAP(aliases), "The scopes that the role NAME stands for, with spaces between them.") \
    ROW("scope_aliases.*.alias", KEY_MAP(alias_names), "A role whose name cannot be part of a key.") \
    ROW("scope_aliases.*.scope", KEY_MAP(alias_scopes), "The scopes that this role stands for.") \
    ROW("verify_aud", KEY_FLAG(verify_aud), "Unless it is `false`, `aud` must contain the resource server's id.") \
    ROW("require_exp", KEY_FLAG(require_exp), "Unless it is `false`, a token must have `exp`.")

#define PROVIDER_KEYS(ROW) \
    ROW("issuer", KEY_TEXT(issuer), "The provider's HTTPS address, from which its keys are discovered.") \
    ROW("jwks_uri", KEY_TEXT(jwks_uri), "The HTTPS address of the provider's keys, in place of discovery.") \
    ROW("discovery_endpoint_path", KEY_TEXT(discovery_path), \
        "Where discovery looks, below the issuer. The default is `.well-known/openid-configuration`.") \
    ROW("discovery_endpoint_params.*", KEY_MAP(discovery_params), "A query parameter for discovery.") \
    ROW("discovery.verify_issuer", KEY_FLAG(verify_discovered_issuer), \
        "With `true`, the discovery document must name the configured issuer.") \
    ROW("signing_keys.*", KEY_FILE_MAP(key_files), "The file of the key with the id NAME, in PEM or as a JSON Web Key.") \
    ROW("signing_key_texts.*", KEY_MAP(key_texts), "Such a key itself. Only RabbitMQ's `advanced.config` can say this.") \
    ROW("default_key", KEY_TEXT(default_key), "The id of the key for tokens without `kid`.") \
    ROW("algorithms.*", KEY_LIST(algorithms, SIGNING_ALGORITHMS), \
        "An algorithm to accept. The default is every one that fits the key.") \
    ROW("verify_iss", KEY_FLAG(verify_iss), \
        "Unless it is `false`, `iss` must be the issuer, if one is set. RabbitMQ has no such key.") \
    ROW("token_issuers.*", KEY_LIST(token_issuers, NULL), \
        "Another value that `iss` may have. RabbitMQ has no such key.") \
    ROW("authorization_endpoint", KEY_TEXT(authorization_endpoint), "For the console, in place of the discovered one.") \
    ROW("end_session_endpoint", KEY_TEXT(end_session_endpoint), "For the console, in place of the discovered one.") \
    ROW("token_endpoint", KEY_TEXT(token_endpoint), "For the console, if the node cannot discover it.") \
    ROW("https.cacertfile", KEY_FILE(tls.cacertfile), \
        "The authorities of the provider's certificate. The default is those of the system.") \
    ROW("https.crlfile", KEY_FILE(tls.crlfile), "Revocation lists in PEM. RabbitMQ has no such key.") \
    ROW("https.verify", KEY_CHOICE(verify, VERIFY), "The provider's certificate is verified by default.") \
    ROW("https.depth", KEY_INTEGER(depth), "The most intermediate certificates. The default is 10.") \
    ROW("https.proxy", KEY_SECRET(proxy), \
        "The URL of a proxy through which the node reaches the provider. RabbitMQ has no such key.")

#define SIGN_IN_KEYS(ROW, P) \
    ROW(P "client_id", KEY_TEXT(client_id), "The console's client id at the provider.") \
    ROW(P "client_secret", KEY_SECRET(client_secret), "The client's secret, if it has one. It stays on the node.") \
    ROW(P "scopes", KEY_TEXT(scopes), "The scopes that the console asks for. The default is `openid profile`.") \
    ROW(P "provider_url", KEY_TEXT(provider_url), "The provider's address for browsers. The default is the issuer.") \
    ROW(P "metadata_url", KEY_TEXT(metadata_url), "The address of the provider's discovery document for browsers.") \
    ROW(P "response_type", KEY_CHOICE(response_type, "code"), "The console uses the authorization code flow only.") \
    ROW(P "initiated_logon_type", KEY_CHOICE(logon_type, "sp_initiated|idp_initiated"), \
        "With `idp_initiated`, the provider posts a token to `/login`.") \
    ROW(P "authorization_endpoint_params.*", KEY_MAP(authorization_params), "A parameter for the sign-in page.") \
    ROW(P "token_endpoint_params.*", KEY_MAP(token_params), "A parameter for the requests for tokens.")

#define CONFIG_OWNER struct server_settings
static const struct config_key server_keys[] = {
    UNNAMED("resource_server_id", KEY_TEXT(id), "The name that tokens for this cluster have in `aud`.")
    UNNAMED("default_oauth_provider", KEY_TEXT(provider_name), "The NAME of the provider, if it is a named one.")
    SERVER_KEYS(UNNAMED)
    KEY_END,
};
static const struct config_key named_server_keys[] = {
    UNNAMED("*.id", KEY_TEXT(id), "The id of a further resource server. The default is NAME.")
    UNNAMED("*.oauth_provider_id", KEY_TEXT(provider_name), "The NAME of its provider.")
    SERVER_KEYS(NAMED)
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct provider_settings
static const struct config_key provider_keys[] = {
    PROVIDER_KEYS(UNNAMED)
    UNNAMED("jwks_url", KEY_TEXT(old_jwks_uri), "The older name of `jwks_uri`.")
    UNNAMED("https.peer_verification", KEY_CHOICE(old_verify, VERIFY), "The older name of `https.verify`.")
    KEY_END,
};
static const struct config_key named_provider_keys[] = {
    PROVIDER_KEYS(NAMED)
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct sign_in_settings
static const struct config_key sign_in_keys[] = {
    SIGN_IN_KEYS(UNNAMED, "")
    KEY_END,
};
static const struct config_key named_sign_in_keys[] = {
    UNNAMED("*.id", KEY_TEXT(id), "The id of the resource server that these keys are for. The default is NAME.")
    UNNAMED("*.label", KEY_TEXT(label), "What the console calls it.")
    UNNAMED("*.disabled", KEY_FLAG(disabled), "With `true`, the console does not offer it.")
    SIGN_IN_KEYS(NAMED, "oauth_")
    KEY_END,
};
// clang-format on

#undef CONFIG_OWNER
#define CONFIG_OWNER struct oauth2_settings
static const struct config_key own_keys[] = {
    {"key_refresh_interval", KEY_U32(key_refresh_s, 2, 7 * 86400), "300",
     "The seconds after which a provider's keys are downloaded again, so that withdrawn ones stop working."},
    {"clock_skew", KEY_U32(clock_skew_s, 0, 3600), "60", "The seconds by which `nbf` may lie ahead."},
    KEY_END,
};
static const struct config_key console_keys[] = {
    {"enabled", KEY_BOOL(is_sign_in_enabled), "false", "The console offers to sign in at the provider."},
    {"disable_basic_auth", KEY_BOOL(hides_password_form), "true",
     "The console then has no form for a password. The HTTP API still takes passwords."},
    KEY_END,
};

#define AT(field) offsetof(struct oauth2_settings, field)
const struct config_section oauth2_sections[] = {
    {"OAuth 2", "auth_oauth2.", AT(server), .keys = server_keys},
    {NULL, "auth_oauth2.", AT(provider), .keys = provider_keys},
    {NULL, "warren.auth_oauth2.", 0, .keys = own_keys},
    {NULL, "auth_oauth2.resource_servers.", AT(servers), .keys = named_server_keys,
     sizeof(struct server_settings)},
    {NULL, "auth_oauth2.oauth_providers.", AT(providers), .keys = named_provider_keys,
     sizeof(struct provider_settings)},
    {"Sign-in to the console", "management.oauth_", 0, .keys = console_keys},
    {NULL, "management.oauth_", AT(sign_in), .keys = sign_in_keys},
    {NULL, "management.oauth_resource_servers.", AT(sign_ins), .keys = named_sign_in_keys,
     sizeof(struct sign_in_settings)},
    {.keys = NULL},
};

static const char crl_files[] = "Warren reads revocation lists from https.crlfile";
static const char host[] = "the provider's host name is always checked, and wildcards are allowed";
static const char https_only[] = "the node uses a discovered address only if it has HTTPS";
const struct foreign_key oauth2_foreign_keys[] = {
    FOREIGN_REFUSED_UNLESS("auth_oauth2.https.crl_check", "false", crl_files),
    FOREIGN_REFUSED_UNLESS("auth_oauth2.oauth_providers.*.https.crl_check", "false", crl_files),
    FOREIGN_IGNORED_UNLESS("auth_oauth2.https.hostname_verification", "wildcard|none", host),
    FOREIGN_IGNORED_UNLESS("auth_oauth2.oauth_providers.*.https.hostname_verification", "wildcard|none",
                           host),
    FOREIGN_IGNORED_UNLESS("auth_oauth2.discovery.verify_https_endpoints", "true|false", https_only),
    FOREIGN_IGNORED_UNLESS("auth_oauth2.oauth_providers.*.discovery.verify_https_endpoints", "true|false",
                           https_only),
    FOREIGN_IGNORED_UNLESS("auth_oauth2.https.fail_if_no_peer_cert", "true|false",
                           "a server always presents a certificate"),
    {.name = NULL},
};
