// SPDX-License-Identifier: Apache-2.0
// RabbitMQ's sources of settings besides rabbitmq.conf: advanced.config, rabbitmq.config, rabbitmq-env.conf
// and the variables with Erlang's arguments. Warren applies nothing from them, but looks wherever RabbitMQ
// would, so that a restriction in one of them stops the start and is not lost.
#include "node/config/loader.h"
#include "node/config/shell_file.h"

// Variables are named here without "RABBITMQ_", which RabbitMQ lets be left out.
static const char prefix[] = "RABBITMQ_";
static const char *const argument_variables[] = {"SERVER_ERL_ARGS",
                                                 "SERVER_ADDITIONAL_ERL_ARGS",
                                                 "SERVER_START_ARGS",
                                                 "ERL_FLAGS",
                                                 "ERL_AFLAGS",
                                                 "ERL_ZFLAGS",
                                                 NULL};
static const char *const access_variables[] = {"NODE_IP_ADDRESS",
                                               "NODE_PORT",
                                               "DEFAULT_USER",
                                               "DEFAULT_PASS",
                                               "DEFAULT_VHOST",
                                               "ERLANG_COOKIE",
                                               "CONFIG_FILE",
                                               "ENABLED_PLUGINS",
                                               "ENABLED_PLUGINS_FILE",
                                               "CONFIG_FILES",
                                               NULL};

struct search {
    struct loader *loader;
    struct config_list directories;
    struct config_list checked;  // The identities of files, since several paths may lead to one.
    const char *advanced_file;   // The one that rabbitmq-env.conf names, or NULL.
    const char *advanced_origin;
};

typedef enum rc check_fn(struct search *s, const char *path, const char *origin);

static bool is_among(const char *const *names, const char *name)
{
    while (*names && strcmp(*names, name) != 0) {
        names++;
    }
    return *names != NULL;
}

static const char *prefixed(struct loader *l, const char *name)
{
    return config_text(l->config, "%s%s", prefix, name);
}

// Returns the variable's value in the environment, or NULL.
static const char *variable(struct loader *l, const char *name, const char **origin)
{
    if (environment_text(l, prefixed(l, name))) {
        name = prefixed(l, name);
    }
    *origin = config_text(l->config, "environment variable %s", name);
    return environment_text(l, name);
}

// ---- finding files ----

static enum rc check_once(struct search *s, const char *path, const char *origin, check_fn *check)
{
    char *identity = files_identity(s->loader, path);
    if (files_is_absent(path) || config_list_has(&s->checked, span_str(identity))) {
        return RC_OK;
    }
    config_list_add(s->loader->config, &s->checked, identity);
    return check(s, path, origin);
}

// A file that a variable names replaces the default ones. RabbitMQ starts if it does not exist.
static enum rc check_named_or_default(struct search *s, const char *named, const char *origin,
                                      const char *default_name, check_fn *check)
{
    if (named && files_is_absent(named)) {
        loader_warn(s->loader, origin, "the file %s does not exist", named);
    }
    if (named) {
        return check_once(s, named, origin, check);
    }
    for (uint32_t i = 0; i < s->directories.count; i++) {
        TRY(check_once(s, config_text(s->loader->config, "%s/%s", s->directories.items[i], default_name),
                       NULL, check));
    }
    return RC_OK;
}

// A node with a main file of Warren's own may share its host with a RabbitMQ, whose files are not meant for
// it.
static void find_directories(struct search *s)
{
    struct loader *l = s->loader;
    config_list_add(l->config, &s->directories, config_text(l->config, "%s", l->directory));
    if (l->sources->path || environment_text(l, "WARREN_CONFIG_FILE")) {
        return;
    }
    const char *default_dir = files_default_directory(l), *root = environment_text(l, "SYS_PREFIX");
    config_list_add(l->config, &s->directories, config_text(l->config, "%s", default_dir));
    if (files_is_absent(config_text(l->config, "%s/warren.conf", default_dir)) &&
        (root || !l->sources->default_dir)) {
        config_list_add(l->config, &s->directories,
                        config_text(l->config, "%s/etc/rabbitmq", root ? root : ""));
    }
}

// ---- rabbitmq-env.conf ----

static bool has_been_read(struct loader *l, const char *path)
{
    const struct config_list *files = &l->config->files;
    return config_list_has(files, span_str(path)) ||
           config_list_has(files, span_str(config_text(l->config, "%s.conf", path)));
}

static enum rc check_variable(struct search *s, const char *path, const struct shell_variable *v)
{
    struct loader *l = s->loader;
    const char *origin = config_text(l->config, "%s, line %u", path, v->line);
    const bool has_prefix = span_starts_with(span_str(v->name), prefix);
    const char *name = has_prefix ? v->name + strlen(prefix) : v->name;
    const bool has_arguments = is_among(argument_variables, name);
    const bool names_advanced_file = strcmp(name, "ADVANCED_CONFIG_FILE") == 0;
    if (!has_prefix && environment_text(l, prefixed(l, name))) {
        loader_warn(l, origin, "%s has no effect, because the environment has %s", v->name,
                    prefixed(l, name));
    } else if (v->value &&
               (v->value[0] == '\0' || (strcmp(name, "CONFIG_FILE") == 0 && has_been_read(l, v->value)))) {
        return RC_OK;
    } else if (v->value && has_arguments) {
        return erlang_settings_check_arguments(l, origin, v->value);
    } else if (v->value && names_advanced_file) {
        s->advanced_file = config_text(l->config, "%s", v->value);
        s->advanced_origin = origin;
    } else if (has_arguments || names_advanced_file || is_among(access_variables, name)) {
        return loader_fail(l, origin,
                           "%s bears on access, and Warren does not apply this file; remove it here, and set "
                           "%s in the node's environment",
                           v->name, span_starts_with(span_str(name), "ERL_") ? name : prefixed(l, name));
    } else {
        loader_warn(l, origin, "%s has no effect in Warren, because it does not apply this file", v->name);
    }
    return RC_OK;
}

static enum rc check_shell_file(struct search *s, const char *path, const char *origin)
{
    struct loader *l = s->loader;
    struct buf text = {0};
    struct shell_file file = {0};
    const int failure = files_read_whole(path, &text);
    enum rc rc = RC_OK;
    if (failure) {
        rc = files_fail_to_read(l, origin, path, failure);
    } else if (!shell_file_parse(&file, buf_span(&text), l->sources->environment)) {
        rc = loader_fail(l, config_text(l->config, "%s, line %u", path, file.error_line), "%s", file.error);
    }
    for (uint32_t i = 0; rc == RC_OK && i < file.count; i++) {
        rc = check_variable(s, path, &file.variables[i]);
    }
    shell_file_deinit(&file);
    buf_deinit(&text);
    return rc;
}

// ---- Erlang's files and arguments ----

static enum rc check_erlang_file(struct search *s, const char *path, const char *origin)
{
    return erlang_settings_check_file(s->loader, path, origin);
}

// RabbitMQ takes NAME.config for a main file whose name has no extension, even if NAME.conf exists too.
static enum rc check_old_main_file(struct search *s)
{
    const char *origin, *named = variable(s->loader, "CONFIG_FILE", &origin);
    if (named) {
        const char *path =
            files_is_erlang(named) ? named : config_text(s->loader->config, "%s.config", named);
        TRY(check_once(s, path, origin, check_erlang_file));
    }
    return check_named_or_default(s, NULL, NULL, "rabbitmq.config", check_erlang_file);
}

enum rc other_sources_check(struct loader *l)
{
    struct search s = {.loader = l};
    find_directories(&s);
    const char *origin, *named = variable(l, "CONF_ENV_FILE", &origin);
    TRY(check_named_or_default(&s, named, origin, "rabbitmq-env.conf", check_shell_file));
    TRY(check_old_main_file(&s));
    named = variable(l, "ADVANCED_CONFIG_FILE", &origin);
    if (s.advanced_file) {
        named = s.advanced_file;
        origin = s.advanced_origin;
    }
    TRY(check_named_or_default(&s, named, origin, "advanced.config", check_erlang_file));
    for (const char *const *name = argument_variables; *name; name++) {
        const char *arguments = variable(l, *name, &origin);
        if (arguments) {
            TRY(erlang_settings_check_arguments(l, origin, arguments));
        }
    }
    return RC_OK;
}
