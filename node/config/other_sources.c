// SPDX-License-Identifier: Apache-2.0
// RabbitMQ's sources of settings besides rabbitmq.conf: where they are, and in which order they count.
//
// RabbitMQ 4.3 reads Erlang's arguments when it loads an application. It loads its own before the files and
// the plugins after them, so an argument for a plugin counts over the files and any other does not.
#include "node/config/erlang_settings.h"

// In the order in which they reach Erlang. RabbitMQ lets the prefix of its own be left out.
static const char *const argument_variables[] = {"ERL_AFLAGS",
                                                 "RABBITMQ_SERVER_ERL_ARGS",
                                                 "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
                                                 "RABBITMQ_SERVER_START_ARGS",
                                                 "ERL_FLAGS",
                                                 "ERL_ZFLAGS",
                                                 NULL};

// Returns the variable's value, or NULL.
static const char *variable(struct loader *l, const char *name, const char **origin)
{
    static const char prefix[] = "RABBITMQ_";
    if (!environment_text(l, name) && span_starts_with(span_str(name), prefix)) {
        name += strlen(prefix);
    }
    *origin = environment_origin(l, name);
    return environment_text(l, name);
}

// ---- finding files ----

struct search {
    struct loader *loader;
    struct config_list done;  // The identities of files, since several paths may lead to one.
    enum rc (*read)(struct loader *l, const char *path, const char *origin);
};

static enum rc read_once(struct search *s, const char *path, const char *origin)
{
    char *identity = files_identity(s->loader, path);
    if (files_is_absent(path) || config_list_has(&s->done, span_str(identity))) {
        return RC_OK;
    }
    config_list_add(s->loader->config, &s->done, identity);
    const enum rc rc = s->read(s->loader, path, origin);
    return s->loader->sources->is_lenient ? RC_OK : rc;
}

static enum rc read_default(struct search *s, const char *name)
{
    struct loader *l = s->loader;
    for (uint32_t i = 0; i < l->directories.count; i++) {
        TRY(read_once(s, config_text(l->config, "%s/%s", l->directories.items[i], name), NULL));
    }
    return RC_OK;
}

// A file that a variable names replaces the default ones. RabbitMQ starts if it does not exist.
static enum rc read_named_or_default(struct search *s, const char *variable_name, const char *default_name)
{
    const char *origin, *named = variable(s->loader, variable_name, &origin);
    if (named && files_is_absent(named)) {
        loader_warn(s->loader, origin, "the file %s does not exist", named);
    }
    return named ? read_once(s, named, origin) : read_default(s, default_name);
}

enum rc other_sources_read_variables(struct loader *l)
{
    files_locate(l);
    struct search s = {.loader = l, .read = environment_file_read};
    return read_named_or_default(&s, "RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf");
}

// ---- Erlang's files and arguments ----

static enum rc read_erlang_file(struct loader *l, const char *path, const char *origin)
{
    return erlang_settings_read_file(l, path, origin, false);
}

// RabbitMQ takes NAME.config for a main file whose name has no extension, even if NAME.conf exists too.
static enum rc read_old_main_file(struct search *s)
{
    const char *origin, *named = variable(s->loader, "RABBITMQ_CONFIG_FILE", &origin);
    TRY(read_default(s, "rabbitmq.config"));
    if (!named) {
        return RC_OK;
    }
    return read_once(s, files_is_erlang(named) ? named : config_text(s->loader->config, "%s.config", named),
                     origin);
}

static enum rc read_arguments(struct loader *l, enum erlang_pass pass)
{
    struct config_list seen = {0};
    for (const char *const *name = argument_variables; *name; name++) {
        const char *origin, *arguments = variable(l, *name, &origin);
        const enum rc rc = arguments ? erlang_arguments_read(l, origin, arguments, pass, &seen) : RC_OK;
        TRY(l->sources->is_lenient ? RC_OK : rc);
    }
    return RC_OK;
}

enum rc other_sources_read_terms(struct loader *l)
{
    config_sections_init(&l->sections, l->sources->protocols, l->sources->backends);
    TRY(read_arguments(l, ERLANG_PASS_FILES));
    TRY(read_arguments(l, ERLANG_PASS_CORE));
    struct search s = {.loader = l, .read = read_erlang_file};
    TRY(read_named_or_default(&s, "RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config"));
    TRY(read_old_main_file(&s));
    return read_arguments(l, ERLANG_PASS_PLUGINS);
}
