// SPDX-License-Identifier: Apache-2.0
// rabbitmq-env.conf. Its assignments are laid over the environment, where environment.c finds them.
//
// RabbitMQ's start script runs the file, so NAME=value with the prefix RABBITMQ_ replaces the variable of the
// process. Without the prefix it only fills in for that variable.
#include "node/config/loader.h"
#include "node/config/node_name.h"
#include "node/config/shell_file.h"

static const char prefix[] = "RABBITMQ_";

// The variables that Warren applies, without the prefix. Those of the first list decide the node's name and
// data directory, and node_name.c judges them. Those of the second bear on access or membership.
static const char name_variables[] = "NODENAME|USE_LONGNAME|MNESIA_BASE|MNESIA_DIR";
static const char critical_variables[] =
    "NODE_IP_ADDRESS|NODE_PORT|DIST_PORT|DEFAULT_USER|DEFAULT_PASS|DEFAULT_VHOST|ERLANG_COOKIE|CONFIG_FILE|"
    "CONFIG_FILES|ADVANCED_CONFIG_FILE|ENABLED_PLUGINS|ENABLED_PLUGINS_FILE|SERVER_ERL_ARGS|"
    "SERVER_ADDITIONAL_ERL_ARGS|SERVER_START_ARGS";
static const char other_variables[] = "LOG|LOGS|LOG_BASE|PID_FILE";
static const char erlang_variables[] = "ERL_FLAGS|ERL_AFLAGS|ERL_ZFLAGS";  // These never have the prefix.

static bool is_among(const char *names, const char *name)
{
    return choice_index(span_str(names), span_str(name)) >= 0;
}

static void put_variable(struct loader *l, const char *name, const char *value, const char *origin)
{
    struct node_config *c = l->config;
    struct file_variable *v = config_group_named(c, &l->variables, config_text(c, "%s", name), sizeof(*v));
    v->value = value ? config_text(c, "%s", value) : NULL;
    v->origin = origin;
}

static const struct shell_variable *last_named(const struct shell_file *f, const char *name)
{
    for (uint32_t i = f->count; i-- > 0;) {
        if (strcmp(f->variables[i].name, name) == 0) {
            return &f->variables[i];
        }
    }
    return NULL;
}

// Whether the variable with the prefix has a value, which then counts over one without.
static bool is_set_with_prefix(struct loader *l, const struct shell_file *f, const char *whole_name)
{
    const struct shell_variable *twin = last_named(f, whole_name);
    const char *value = twin ? twin->value : environment_of_process(l, whole_name);
    return value ? value[0] != '\0' : twin != NULL;
}

static enum rc read_variable(struct loader *l, const char *path, const struct shell_file *f,
                             const struct shell_variable *v)
{
    const char *origin = config_text(l->config, "%s, line %u", path, v->line);
    const bool has_prefix = span_starts_with(span_str(v->name), prefix);
    const char *name = has_prefix ? v->name + strlen(prefix) : v->name;
    const bool is_of_erlang = is_among(erlang_variables, v->name);
    const char *whole_name = is_of_erlang ? name : config_text(l->config, "%s%s", prefix, name);
    const bool is_critical = is_of_erlang || is_among(critical_variables, name);
    if (!is_critical && !is_among(name_variables, name) && !is_among(other_variables, name)) {
        if (v->is_exported && v->value && !span_starts_with(span_str(v->name), "WARREN_")) {
            put_variable(l, v->name, v->value, origin);  // rabbitmq.conf may refer to it as $(NAME).
        }
        if (!v->is_referred_to) {
            loader_warn(l, origin, "%s is not a variable that Warren applies from this file", v->name);
        }
    } else if (!has_prefix && !is_of_erlang && is_set_with_prefix(l, f, whole_name)) {
        loader_warn(l, origin, "%s has no effect, because %s is set", v->name, whole_name);
    } else if (v->value || is_among(name_variables, name)) {
        put_variable(l, whole_name, v->value, origin);
    } else if (is_critical) {
        return loader_fail(
            l, origin,
            "%s bears on access or membership, and only a shell can work out its value; write the "
            "value out, or set %s in the node's environment instead",
            v->name, whole_name);
    } else {
        loader_warn(l, origin, "%s has no effect, because only a shell can work out its value", v->name);
    }
    return RC_OK;
}

enum rc environment_file_read(struct loader *l, const char *path, const char *origin)
{
    struct buf text = {0};
    struct shell_file file = {0};
    const int failure = files_read_whole(path, &text);
    config_list_add(l->config, &l->config->files, config_text(l->config, "%s", path));
    enum rc rc = RC_OK;
    if (failure) {
        rc = files_fail_to_read(l, origin, path, failure);
    } else if (!shell_file_parse(&file, buf_span(&text), l->sources->environment,
                                 node_name_own_host().text)) {
        rc = loader_fail(l, config_text(l->config, "%s, line %u", path, file.error_line), "%s", file.error);
    }
    for (uint32_t i = 0; rc == RC_OK && i < file.count; i++) {
        const struct shell_variable *v = &file.variables[i];
        rc = last_named(&file, v->name) == v ? read_variable(l, path, &file, v) : RC_OK;
    }
    shell_file_deinit(&file);
    buf_deinit(&text);
    return rc;
}
