// SPDX-License-Identifier: Apache-2.0
// The steps of loading a configuration. For the files of node/config and their tests only.
//
// Loading first collects settings from all sources, where a later one replaces an earlier one with the same
// key. Then it applies each through its table row, and last it derives what depends on several keys.
#pragma once
#include "node/config/key.h"

enum {
    CONFIG_CLUSTER_PORT = 25672,
    CONFIG_SETTINGS_MAX = 10000,  // Lookups are linear; no real configuration comes near this.
};

// Something from RabbitMQ's other sources that Warren cannot apply, and that stops the start.
struct obstacle {
    char *name;
    const char *origin;
    const char *reason;      // Completes "... because ".
    const char *key;         // Or NULL. If it belongs to a back end that no chain uses, a warning is enough.
    const char *substitute;  // Or NULL. The same goes if a key that starts with this is set.
};

// An assignment in rabbitmq-env.conf that counts, under its name with the prefix RABBITMQ_.
struct file_variable {
    char *name;
    const char *value;  // NULL if only a shell can work it out.
    const char *origin;
};

struct loader {
    struct node_config *config;
    const struct config_sources *sources;
    const struct dev_settings *dev;  // NULL unless it is a dev node.
    struct buf *warnings;
    struct buf *error;
    uint32_t include_depth;
    const char *directory;  // Of the main file, from files_locate on.
    const char *volume;     // The data directory, or its parent if it is named after the node.
    // What stands before the paths of RabbitMQ's package. NULL if the node was given a main file of its own.
    const char *system_root;
    // Where RabbitMQ's files may be, in rising precedence. The last is `directory`.
    struct config_list directories;
    struct config_sections sections;
    // The highest `order` of a setting from the defaults file, and from any file in the syntax of
    // rabbitmq.conf.
    uint32_t defaults_order, files_order;
    struct config_groups variables;          // struct file_variable
    bool hides_variables;                    // While it is set, they do not count.
    struct config_groups obstacles;          // struct obstacle
    struct config_groups service_variables;  // struct file_variable, from warren.env
};

// settings.c
// Formats a string that the configuration owns.
char *config_text(struct node_config *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
// Appends `item`, which is not copied, unless the list has it already.
void config_list_add(struct node_config *c, struct config_list *list, char *item);
void config_list_remove(struct config_list *list, const char *item);
// The group with this name. A new one has `bytes` and is zeroed but for the name, which is not copied.
void *config_group_named(struct node_config *c, struct config_groups *groups, char *name, size_t bytes);
struct config_setting *setting_find(const struct node_config *c, const char *key);
// Copies its arguments. The result is valid until the next call.
struct config_setting *setting_put(struct node_config *c, const char *key, const char *value,
                                   const char *origin);
// Writes "ORIGIN: text" as the error and returns RC_INVALID. `origin` may be NULL.
MUST_USE enum rc loader_fail(struct loader *l, const char *origin, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void loader_warn(struct loader *l, const char *origin, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

void loader_add_obstacle(struct loader *l, struct obstacle obstacle);

// syntax.c
// Collects the settings in the text of one file.
MUST_USE enum rc syntax_parse(struct loader *l, const char *path, struct span text);
// Replaces each $(NAME) in the value by another key's value or by an environment variable.
MUST_USE enum rc syntax_expand(struct loader *l, struct config_setting *s);

// files.c
// Finds the directories. It runs again once rabbitmq-env.conf, which may name the main file, has been read.
void files_locate(struct loader *l);
MUST_USE enum rc files_read_all(struct loader *l);
// Reads the files that match `pattern`, which is relative to the directory of the file `from`.
MUST_USE enum rc files_include(struct loader *l, const char *from, const char *pattern, const char *origin);
// Appends a file of at most 4 MiB. Returns 0 or the system's error number.
int files_read_whole(const char *path, struct buf *out);
// Reads the first line of a file that holds a secret, without a byte order mark and the blanks around it.
// Returns NULL, with errno set, if it cannot. EILSEQ means that the file is UTF-16.
char *files_read_secret(struct node_config *c, const char *path);
MUST_USE enum rc files_fail_to_read(struct loader *l, const char *origin, const char *path, int failure);
// A dangling symbolic link and a path that cannot be searched count as present, so that reading them fails.
bool files_is_absent(const char *path);
bool files_is_erlang(const char *path);                    // By its extension.
char *files_identity(struct loader *l, const char *path);  // The same text for all paths of one file.

// other_sources.c
MUST_USE enum rc other_sources_read_variables(struct loader *l);  // Before files_read_all.
MUST_USE enum rc other_sources_read_terms(struct loader *l);      // After it.

// service_file.c
// Gives the process's environment with the variables of warren.env. The caller frees only the array.
char **service_file_read(struct loader *l);
// Notes in the process's environment which of its variables the file has too. No other thread may run yet.
void service_file_hand_on(const struct loader *l);

// environment_file.c
MUST_USE enum rc environment_file_read(struct loader *l, const char *path, const char *origin);

// environment.c
// The value of a variable from rabbitmq-env.conf or the environment, or NULL if it is not set.
const char *environment_get(const struct loader *l, const char *name);
// The same, but NULL also for an empty value, and for a dev node.
const char *environment_text(const struct loader *l, const char *name);
const char *environment_origin(const struct loader *l, const char *name);
// NULL unless rabbitmq-env.conf sets the variable.
const struct file_variable *environment_from_file(const struct loader *l, const char *name);
// What the process itself was given or warren.env has, or NULL.
const char *environment_of_process(const struct loader *l, const char *name);
MUST_USE enum rc environment_read(struct loader *l);

// value.c
MUST_USE enum rc value_apply(struct loader *l, const struct key_match *m, struct config_setting *s);
void value_apply_default(struct node_config *c, const struct key_match *m);
// Appends what a valid value looks like, such as "a number from 0 to 65535".
void value_describe(const struct config_type *type, struct buf *out);
// Turns "5672", "host:5672", "::1:5672" or "[::1]:5672" into "host:port". Returns NULL if it is none of them.
char *value_address(struct node_config *c, const char *value);

// quantity.c
// Returns false if the text is not valid. `kind` is CONFIG_INTEGER, CONFIG_DURATION or CONFIG_BYTES.
MUST_USE bool quantity_parse(enum config_kind kind, const char *text, int64_t *out);

// config.c
// node_config_load, with a call after warren.env has been read and before any other file is. It may be NULL.
MUST_USE enum rc loader_load(struct node_config *c, const struct config_sources *sources,
                             void (*after_service_file)(const struct loader *l), struct buf *warnings,
                             struct buf *error);
// Applies the collected settings and the defaults, then derives the rest.
MUST_USE enum rc loader_finish(struct loader *l);

// dev_settings.c
void dev_settings_put(struct loader *l);  // Replaces the collected settings that a dev node fixes.

// node_name.c
MUST_USE enum rc derive_name(struct loader *l);
MUST_USE enum rc derive_paths(struct loader *l);  // The data directory and the command socket.

// keys_auth.c
bool key_is_of_chain(const char *key);
MUST_USE enum rc derive_chains(struct loader *l);  // Needs only those keys.
MUST_USE enum rc derive_backends(struct loader *l);

// derive.c, derive_cluster.c, keys_rules.c
MUST_USE enum rc derive_all(struct loader *l);
MUST_USE enum rc derive_cluster(struct loader *l);
MUST_USE enum rc derive_rules(struct loader *l);
// Records a value that was worked out, and returns the configuration's copy of it.
char *derived(struct node_config *c, const char *key, const char *value);
// Checks that the options under `prefix` are complete. `origin` is the setting that asks for TLS.
MUST_USE enum rc derive_check_tls(struct loader *l, const struct config_tls *tls, const char *prefix,
                                  const char *origin);
// Finds or adds a peer, without giving it an address. Returns NULL for a bad name or a full list.
struct config_peer *config_peer_named(struct node_config *c, const char *name);
