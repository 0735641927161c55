// SPDX-License-Identifier: Apache-2.0
// Settings of Erlang applications, from a file such as advanced.config or from Erlang's command line.
//
// Warren applies none of them. One that bears on access stops the start, because the node would let in more
// than its operator has allowed. Any other gets a warning. No message shows a value, which may be a password.
#include "node/base/escape.h"
#include "node/config/erlang_term.h"
#include "node/config/loader.h"
#include <ctype.h>
#include <fnmatch.h>

// Patterns for "APPLICATION.KEY". They are wide, so that they also cover the keys of other versions.
static const char *const access_settings[] = {
    // Who may log in, and what users may do
    "*auth*", "*anonymous*", "*.default_user*", "*.default_pass", "*.default_vhost", "*.default_permissions",
    "*.loopback_users", "*.password_hashing_module", "*.credential_validator", "*.definitions",
    "*.load_definitions", "rabbit.*_queues_enabled", "rabbitmq_management.restrictions",
    "rabbitmq_stomp.implicit_connect",
    // Where permissions are checked
    "rabbitmq_mqtt.vhost", "rabbitmq_mqtt.exchange", "rabbitmq_stomp.default_topic_exchange",
    "rabbitmq_event_exchange.vhost",
    // Who can reach the node
    "*ssl*", "*tls*", "rabbitmq_trust_store.*", "*.tcp_listeners", "*.listener", "*.tcp_config",
    "rabbitmq_web_*.port", "*.allow_origins", "*.proxy_protocol", "kernel.inet_dist_use_interface",
    "osiris.replication_transport", NULL};

// These match one of the patterns above, but restrict nobody.
static const char *const harmless_settings[] = {"*.num_ssl_acceptors",
                                                "*.ssl_handshake_timeout",
                                                "rabbit.ssl_apps",
                                                "rabbit.track_auth_attempt_source",
                                                "rabbitmq_mqtt.max_packet_size_authenticated",
                                                "ssl.bypass_pem_cache",
                                                NULL};

// Flags of Erlang that protect the traffic between nodes, or that bring further settings in.
static const char *const access_flags[] = {"proto_dist", "ssl_dist_opt*", "setcookie",
                                           "args_file",  "configfd",      NULL};

static bool matches_any(const char *const *patterns, const char *name)
{
    while (*patterns && fnmatch(*patterns, name, 0) != 0) {
        patterns++;
    }
    return *patterns != NULL;
}

// Whether it is a list of socket options that binds a listener to one address.
static bool binds_address(const struct erlang_term *options)
{
    for (uint32_t i = 0; i < options->count; i++) {
        const struct erlang_term *option = &options->items[i];
        const char *name = option->count == 2 ? option->items[0].text : NULL;
        if (name && (strcmp(name, "ip") == 0 || strcmp(name, "ifaddr") == 0)) {
            return true;
        }
    }
    return false;
}

static enum rc judge(struct loader *l, const char *origin, const char *application, const char *key,
                     const struct erlang_term *value)
{
    const char *name = config_text(l->config, "%.100s.%.100s", application, key);
    if ((matches_any(access_settings, name) && !matches_any(harmless_settings, name)) ||
        binds_address(value)) {
        const bool is_ldap = strcmp(application, "rabbitmq_auth_backend_ldap") == 0;
        return loader_fail(l, origin,
                           "'%s' bears on access, and Warren does not apply it from here; move it to the "
                           "matching key of rabbitmq.conf%s, or remove it",
                           escape_name(span_str(name)).text,
                           is_ldap ? ", such as auth_ldap.queries.vhost_access" : "");
    }
    loader_warn(l, origin, "'%s' has no effect in Warren, because it applies only the keys of rabbitmq.conf",
                escape_name(span_str(name)).text);
    return RC_OK;
}

// ---- files ----

static const char *place_of(struct loader *l, const char *path, uint32_t line)
{
    return config_text(l->config, "%s, line %u", path, line);
}

static bool is_named_pair(const struct erlang_term *t)
{
    return t->type == ERLANG_TUPLE && t->count == 2 && t->items[0].type == ERLANG_ATOM;
}

static enum rc check_application(struct loader *l, const char *path, const struct erlang_term *t)
{
    if (!is_named_pair(t) || t->items[1].type != ERLANG_LIST) {
        return loader_fail(l, place_of(l, path, t->line), "expected {application, [settings]}");
    }
    for (uint32_t i = 0; i < t->items[1].count; i++) {
        const struct erlang_term *setting = &t->items[1].items[i];
        const char *origin = place_of(l, path, setting->line);
        if (!is_named_pair(setting)) {
            return loader_fail(l, origin, "expected {key, value}");
        }
        TRY(judge(l, origin, t->items[0].text, setting->items[0].text, &setting->items[1]));
    }
    return RC_OK;
}

enum rc erlang_settings_check_text(struct loader *l, const char *path, struct span text)
{
    struct erlang_term all;
    struct erlang_error error;
    if (erlang_is_blank(text)) {
        return RC_OK;
    }
    if (!erlang_parse(text, &all, &error)) {
        return loader_fail(l, place_of(l, path, error.line), "%s", error.message);
    }
    enum rc rc = RC_OK;
    if (all.type != ERLANG_LIST) {
        rc = loader_fail(l, place_of(l, path, all.line), "expected a list: [{application, [settings]}].");
    }
    for (uint32_t i = 0; rc == RC_OK && i < all.count; i++) {
        rc = check_application(l, path, &all.items[i]);
    }
    erlang_term_deinit(&all);
    return rc;
}

enum rc erlang_settings_check_file(struct loader *l, const char *path, const char *origin)
{
    struct buf text = {0};
    const int failure = files_read_whole(path, &text);
    const enum rc rc = failure ? files_fail_to_read(l, origin, path, failure)
                               : erlang_settings_check_text(l, path, buf_span(&text));
    buf_deinit(&text);
    return rc;
}

// ---- the command line ----

// Compose files often leave quotes around the whole value of a variable.
static const char *skip_quotes(const char *text)
{
    return text + strspn(text, "\"'");
}

static bool is_flag(const char *word)
{
    word = skip_quotes(word);
    return (word[0] == '-' || word[0] == '+') && isalpha((unsigned char)word[1]);
}

// Returns NULL at the end. A term may have white space within brackets or quotes, but never hides a flag.
static const char *next_word(struct loader *l, const char **rest)
{
    static const char blanks[] = " \t\r\n";
    const char *start = *rest + strspn(*rest, blanks), *at = start;
    int depth = 0;
    bool is_quoted = false;
    for (; *at; at++) {
        if (strchr(blanks, *at) && (is_flag(start) || is_flag(at + 1) || (depth <= 0 && !is_quoted))) {
            break;
        }
        is_quoted ^= *at == '"';
        if (!is_quoted) {
            depth += (*at == '[' || *at == '{') - (*at == ']' || *at == '}');
        }
    }
    *rest = at;
    return at > start ? config_text(l->config, "%.*s", (int)(at - start), start) : NULL;
}

// The same, but NULL also at a flag, which is then not consumed.
static const char *next_argument(struct loader *l, const char **rest)
{
    const char *before = *rest, *word = next_word(l, rest);
    if (word && is_flag(word)) {
        *rest = before;
        return NULL;
    }
    return word;
}

static const char *without_quotes(struct loader *l, const char *word)
{
    word = skip_quotes(word);
    return config_text(l->config, "%.*s", (int)strcspn(word, "\"'"), word);
}

static enum rc check_pair(struct loader *l, const char *origin, const char *application, const char *key,
                          const char *value)
{
    struct erlang_term term;
    struct erlang_error error;
    if (!erlang_parse(span_str(value), &term, &error)) {
        term = (struct erlang_term){0};  // The key alone then decides.
    }
    const enum rc rc = judge(l, origin, application, without_quotes(l, key), &term);
    erlang_term_deinit(&term);
    return rc;
}

// Erlang adds the extension to the names that follow -config.
static enum rc check_named_files(struct loader *l, const char *origin, const char **rest)
{
    for (const char *word; (word = next_argument(l, rest));) {
        const char *path = without_quotes(l, word);
        if (fnmatch("*.config", path, 0) != 0) {
            path = config_text(l->config, "%s.config", path);
        }
        TRY(erlang_settings_check_file(l, path, origin));
    }
    return RC_OK;
}

static enum rc check_flag(struct loader *l, const char *origin, const char *flag, const char **rest)
{
    const char *name = flag + 1;
    if (strcmp(flag, "-config") == 0) {
        return check_named_files(l, origin, rest);
    }
    if (flag[0] == '-' && matches_any(access_flags, name)) {
        return loader_fail(l, origin,
                           "'%s' bears on access, and Warren does not apply it; the keys "
                           "warren.cluster_secret and warren.cluster.tls.* protect the traffic between nodes",
                           escape_name(span_str(flag)).text);
    }
    bool has_settings = false;
    for (const char *key; (key = next_argument(l, rest));) {
        const char *value = next_argument(l, rest);
        if (value && flag[0] == '-' && islower((unsigned char)*skip_quotes(key))) {
            TRY(check_pair(l, origin, name, key, value));
            has_settings = true;
        }
    }
    if (!has_settings) {
        loader_warn(l, origin, "'%s' has no effect in Warren, because it does not run on Erlang",
                    escape_name(span_str(flag)).text);
    }
    return RC_OK;
}

enum rc erlang_settings_check_arguments(struct loader *l, const char *origin, const char *arguments)
{
    for (const char *word; (word = next_word(l, &arguments));) {
        if (is_flag(word)) {
            TRY(check_flag(l, origin, without_quotes(l, word), &arguments));
        } else {
            loader_warn(l, origin, "a word that follows no flag has no effect in Warren");
        }
    }
    return RC_OK;
}
