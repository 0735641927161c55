// SPDX-License-Identifier: Apache-2.0
// Environment variables. Each one stands for a key and overrides the files. An empty variable is not set.
#include "node/config/loader.h"

// Of two variables for one key, the later row wins.
static const char *const variable_keys[][2] = {
    {"WARREN_NODENAME", "nodename"},
    {"WARREN_DATA_DIR", "warren.data_dir"},
    {"WARREN_ZONE", "warren.zone"},
    {"WARREN_IMPORT_RABBITMQ_DATA", "warren.import_rabbitmq_data"},
    {"WARREN_IMPORT_RABBITMQ_FROM", "warren.import_rabbitmq_from"},
    {"WARREN_IMPORT_RABBITMQ_ACCEPT", "warren.import_rabbitmq_accept"},
    {"RABBITMQ_ERLANG_COOKIE", "warren.cluster_secret"},
    {"WARREN_CLUSTER_SECRET", "warren.cluster_secret"},
    {"WARREN_CLUSTER_SECRET_ACCEPTED", "warren.cluster_secret_accepted"},
    {"RABBITMQ_DEFAULT_USER", "default_user"},
    {"RABBITMQ_DEFAULT_PASS", "default_pass"},
    {"RABBITMQ_DEFAULT_VHOST", "default_vhost"},
    {"RABBITMQ_DIST_PORT", "distribution.listener.port_range.min"},
    {"RABBITMQ_LOG_BASE", "log.dir"},
    {"RABBITMQ_PID_FILE", "warren.pid_file"},
    {"RABBITMQ_ENABLED_PLUGINS_FILE", "warren.enabled_plugins_file"},
    {"RABBITMQ_ENABLED_PLUGINS", "warren.enabled_plugins"},
};

// RabbitMQ's Docker image refuses to start with these too. Ignoring them would leave guest or plain text.
static const char *const removed_variables[][2] = {
    {"RABBITMQ_DEFAULT_USER_FILE=", "default_user"},
    {"RABBITMQ_DEFAULT_PASS_FILE=", "default_pass"},
    {"RABBITMQ_SSL_", "listeners.ssl.default and ssl_options.*"},
    {"RABBITMQ_MANAGEMENT_SSL_", "management.ssl.*"},
    {"RABBITMQ_VM_MEMORY_HIGH_WATERMARK=", "vm_memory_high_watermark.relative"},
};
static const char removed_tls_endings[] = "CACERTFILE|CERTFILE|DEPTH|FAIL_IF_NO_PEER_CERT|KEYFILE|VERIFY";

static const char *const ignored_variables[] = {"RABBITMQ_FEATURE_FLAGS", "RABBITMQ_QUORUM_DIR",
                                                "RABBITMQ_STREAM_DIR"};

// Only the scripts in Bitnami's image read these. A name that ends in _ stands for all that start with it.
static const char *const bitnami_variables[][2] = {
    {"RABBITMQ_USERNAME", "RABBITMQ_DEFAULT_USER"},
    {"RABBITMQ_PASSWORD", "RABBITMQ_DEFAULT_PASS"},
    {"RABBITMQ_PASSWORD_FILE", "default_pass in a file"},
    {"RABBITMQ_SECURE_PASSWORD", "RABBITMQ_DEFAULT_PASS"},
    {"RABBITMQ_UPDATE_PASSWORD", "warrenctl change_password"},
    {"RABBITMQ_VHOST", "RABBITMQ_DEFAULT_VHOST"},
    {"RABBITMQ_NODE_NAME", "RABBITMQ_NODENAME"},
    {"RABBITMQ_ERL_COOKIE", "RABBITMQ_ERLANG_COOKIE"},
    {"RABBITMQ_ERL_COOKIE_FILE", "warren.cluster_secret in a file"},
    {"RABBITMQ_PLUGINS", "RABBITMQ_ENABLED_PLUGINS"},
    {"RABBITMQ_FORCE_BOOT", "nothing in its place, since nodes can start in any order"},
    {"RABBITMQ_LOAD_DEFINITIONS", "definitions.local.path in a file"},
    {"RABBITMQ_DEFINITIONS_FILE", "definitions.local.path in a file"},
    {"RABBITMQ_ENABLE_LDAP", "auth_backends in a file"},
    {"RABBITMQ_LDAP_", "auth_ldap.* in a file"},
    {"RABBITMQ_ULIMIT_NOFILES", "the container's limit of open files"},
};

// RabbitMQ also takes these without the prefix, which it does not document. Other programs use the same
// names.
static const char *const bare_variables[] = {"NODE_IP_ADDRESS", "DEFAULT_USER", "DEFAULT_PASS"};

const char *environment_of_process(const struct loader *l, const char *name)
{
    const size_t n = strlen(name);
    for (char *const *entry = l->sources->environment; entry && *entry; entry++) {
        if (strncmp(*entry, name, n) == 0 && (*entry)[n] == '=') {
            return *entry + n + 1;
        }
    }
    return NULL;
}

static const struct file_variable *find_variable(const struct config_groups *variables, const char *name)
{
    for (uint32_t i = 0; i < variables->count; i++) {
        const struct file_variable *v = variables->items[i];
        if (strcmp(v->name, name) == 0) {
            return v;
        }
    }
    return NULL;
}

const struct file_variable *environment_from_file(const struct loader *l, const char *name)
{
    return l->hides_variables ? NULL : find_variable(&l->variables, name);
}

const char *environment_get(const struct loader *l, const char *name)
{
    const struct file_variable *v = environment_from_file(l, name);
    return v ? v->value : environment_of_process(l, name);
}

const char *environment_text(const struct loader *l, const char *name)
{
    const char *value = l->dev ? NULL : environment_get(l, name);
    return value && value[0] != '\0' ? value : NULL;
}

const char *environment_origin(const struct loader *l, const char *name)
{
    const struct file_variable *v = environment_from_file(l, name);
    v = v ? v : find_variable(&l->service_variables, name);
    return v ? v->origin : config_text(l->config, "environment variable %s", name);
}

static enum rc refuse_if_removed(struct loader *l, const char *entry)
{
    const size_t name_len = strcspn(entry, "=");
    if (entry[name_len] == '\0' || entry[name_len + 1] == '\0') {
        return RC_OK;
    }
    for (size_t i = 0; i < sizeof(removed_variables) / sizeof(removed_variables[0]); i++) {
        const char *start = removed_variables[i][0];
        const size_t n = strlen(start);
        if (strncmp(entry, start, n) == 0 &&
            (n > name_len ||
             choice_index(span_str(removed_tls_endings), span_of(entry + n, name_len - n)) >= 0)) {
            return loader_fail(l, NULL, "the environment variable %.*s is not supported; set %s in a file",
                               (int)name_len, entry, removed_variables[i][1]);
        }
    }
    return RC_OK;
}

static void warn_if_bitnami(struct loader *l, const char *entry)
{
    const size_t name_len = strcspn(entry, "=");
    if (entry[name_len] == '\0' || entry[name_len + 1] == '\0') {
        return;
    }
    for (size_t i = 0; i < sizeof(bitnami_variables) / sizeof(bitnami_variables[0]); i++) {
        const char *known = bitnami_variables[i][0];
        const size_t n = strlen(known);
        if (strncmp(entry, known, n) == 0 && (n == name_len || known[n - 1] == '_')) {
            loader_warn(l, environment_origin(l, config_text(l->config, "%.*s", (int)name_len, entry)),
                        "it belongs to Bitnami's image and has no effect in Warren; use %s",
                        bitnami_variables[i][1]);
        }
    }
}

// The cluster operator writes this file anew for each pod, and expects all pods to run just what it lists.
static void recognise_cluster_operator(struct loader *l)
{
    const char *variable = "RABBITMQ_ENABLED_PLUGINS_FILE", *file = environment_text(l, variable);
    if (file && strcmp(file, "/operator/enabled_plugins") == 0 &&
        !setting_find(l->config, "warren.exact_plugins")) {
        setting_put(l->config, "warren.exact_plugins", "true", environment_origin(l, variable));
    }
}

// rabbitmq-env.conf was written for RabbitMQ. It does not count over a key that only Warren has, and as in
// RabbitMQ it does not count over configured ports. Returns NULL, with a warning, if a key starts with
// `keys`.
static const char *unless_overruled(struct loader *l, const char *name, const char *keys)
{
    const char *value = environment_text(l, name), *origin = node_config_origin_under(l->config, keys);
    if (strcmp(keys, "warren.enabled_plugins") == 0) {
        origin = node_config_origin(l->config, keys);  // The key of the plugins' file starts alike.
    }
    const bool may_yield =
        !span_starts_with(span_str(keys), "default_") && !span_starts_with(span_str(keys), "log.");
    if (value && origin && may_yield && environment_from_file(l, name)) {
        loader_warn(l, environment_origin(l, name), "%s has no effect, because %s is set (%s)", name, keys,
                    origin);
        return NULL;
    }
    return value;
}

// The address to which the configuration binds the default listener, or else its first one. Or NULL.
static const char *configured_host(struct loader *l)
{
    const struct node_config *c = l->config;
    const struct config_setting *s = setting_find(c, "listeners.tcp.default");
    for (uint32_t i = 0; !s && i < c->settings_count; i++) {
        s = span_starts_with(span_str(c->settings[i].key), "listeners.tcp.") ? &c->settings[i] : NULL;
    }
    const char *colon = s ? strrchr(s->value, ':') : NULL;
    return colon ? config_text(l->config, "%.*s", (int)(colon - s->value), s->value) : NULL;
}

// The two variables change one half each of the default listener. They never open it to all addresses when
// the configuration has bound it to one.
static void read_default_listener(struct loader *l)
{
    const char *port = unless_overruled(l, "RABBITMQ_NODE_PORT", "listeners.tcp");
    const char *host = unless_overruled(l, "RABBITMQ_NODE_IP_ADDRESS", "listeners.tcp");
    if (!port && !host) {
        return;
    }
    const char *origin = environment_origin(l, port ? "RABBITMQ_NODE_PORT" : "RABBITMQ_NODE_IP_ADDRESS");
    const struct config_setting *s = setting_find(l->config, "listeners.tcp.default");
    const char *old = s ? s->value : "5672";
    const char *colon = strrchr(old, ':');
    port = port ? port : colon ? colon + 1 : old;
    const bool is_any_address = host && choice_index(span_str("0.0.0.0|::|[::]"), span_str(host)) >= 0;
    if (!host || strcmp(host, "auto") == 0 || (is_any_address && configured_host(l))) {
        host = configured_host(l);
    }
    const char *value = host ? config_text(l->config, "%s:%s", host, port) : port;
    // What was taken from a file may still refer to a variable.
    setting_put(l->config, "listeners.tcp.default", value, origin)->is_literal = !strstr(value, "$(");
}

static void read_log_variables(struct loader *l)
{
    const char *target = environment_text(l, "RABBITMQ_LOGS");
    if (target) {
        const bool is_console = strcmp(target, "-") == 0;
        setting_put(l->config, "log.file", is_console ? "false" : target,
                    environment_origin(l, "RABBITMQ_LOGS"));
        if (is_console) {
            setting_put(l->config, "log.console", "true", environment_origin(l, "RABBITMQ_LOGS"));
        }
    }
    // A list such as "debug,+color,connection=error", of which only the plain level has a meaning here.
    const char *words = environment_text(l, "RABBITMQ_LOG");
    for (size_t n; words && *words; words += n + (words[n] == ',')) {
        n = strcspn(words, ",");
        const char *word = config_text(l->config, "%.*s", (int)n, words);
        if (strpbrk(word, "+-=")) {
            loader_warn(l, environment_origin(l, "RABBITMQ_LOG"), "'%s' has no effect in Warren", word);
        } else {
            setting_put(l->config, "log.console.level", word, environment_origin(l, "RABBITMQ_LOG"));
            setting_put(l->config, "log.file.level", word, environment_origin(l, "RABBITMQ_LOG"));
        }
    }
}

enum rc environment_read(struct loader *l)
{
    for (char *const *entry = l->sources->environment; entry && *entry && !l->sources->is_lenient; entry++) {
        TRY(refuse_if_removed(l, *entry));
        warn_if_bitnami(l, *entry);
    }
    const char *name = environment_of_process(l, "RABBITMQ_NODENAME");  // node_name.c judges one from a file.
    if (name && name[0] != '\0') {
        setting_put(l->config, "nodename", name, "environment variable RABBITMQ_NODENAME");
    }
    for (size_t i = 0; i < sizeof(variable_keys) / sizeof(variable_keys[0]); i++) {
        const char *value = unless_overruled(l, variable_keys[i][0], variable_keys[i][1]);
        if (value) {
            setting_put(l->config, variable_keys[i][1], value, environment_origin(l, variable_keys[i][0]));
        }
    }
    for (size_t i = 0; i < sizeof(ignored_variables) / sizeof(ignored_variables[0]); i++) {
        if (environment_text(l, ignored_variables[i])) {
            loader_warn(l, environment_origin(l, ignored_variables[i]), "it has no effect in Warren");
        }
    }
    for (size_t i = 0; i < sizeof(bare_variables) / sizeof(bare_variables[0]); i++) {
        const char *bare = bare_variables[i];
        if (environment_text(l, bare) && !environment_text(l, config_text(l->config, "RABBITMQ_%s", bare))) {
            loader_warn(l, environment_origin(l, bare), "it has no effect in Warren; name it RABBITMQ_%s",
                        bare);
        }
    }
    recognise_cluster_operator(l);
    read_default_listener(l);
    read_log_variables(l);
    return RC_OK;
}
