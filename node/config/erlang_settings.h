// SPDX-License-Identifier: Apache-2.0
// Settings of Erlang applications, from a file such as advanced.config or from Erlang's command line. Each is
// collected as the keys of rabbitmq.conf that say the same (erlang_keys.h). For the files of node/config
// only.
#pragma once
#include "node/config/erlang_term.h"
#include "node/config/loader.h"

// The text that terms were read from.
struct erlang_source {
    struct loader *loader;
    struct span text;
    const char *name;  // A path, or the origin of a variable.
    bool has_lines;
    bool yields;  // Its settings count only where the files in the syntax of rabbitmq.conf say nothing.
};

// A setting or a part of it.
struct erlang_place {
    const struct erlang_source *source;
    const char *path;
    const char *key;  // NULL if it stands for no key.
};

// erlang_values.c
// The place of the pair `name` within `outer`.
struct erlang_place erlang_place_below(const struct erlang_place *outer, const char *name);
const char *erlang_origin(const struct erlang_place *p, const struct erlang_term *t);
void erlang_value_collect(const struct erlang_place *p, const struct erlang_term *t);
// Notes that the setting cannot be applied. `reason` completes "... because ".
void erlang_value_reject(const struct erlang_place *p, const struct erlang_term *t, const char *reason);
// The value of `name` in a map or a list of pairs, or NULL. `t` may be NULL.
const struct erlang_term *erlang_member(const struct erlang_term *t, const char *name);

// erlang_ciphers.c
// The name of a cipher suite that is given as a text, a tuple or a map. NULL if the term is none of them.
const char *erlang_cipher_name(struct node_config *c, const struct erlang_term *t);

// erlang_shovels.c
// Collects a static shovel as the keys warren.shovels.NAME.*. `p` is the place of its name.
void erlang_shovel_collect(const struct erlang_place *p, const char *name, const struct erlang_term *t);

// erlang_settings.c
struct erlang_place erlang_place_of(const struct erlang_source *s, const char *application, const char *name);
// As in RabbitMQ, a setting replaces as a whole what earlier sources have said on its subject.
void erlang_setting_collect(const struct erlang_place *p, const struct erlang_term *value);
MUST_USE enum rc erlang_settings_read_text(struct loader *l, const char *path, struct span text, bool yields);
MUST_USE enum rc erlang_settings_read_file(struct loader *l, const char *path, const char *origin,
                                           bool yields);

// erlang_arguments.c
// RabbitMQ gives the parts of Erlang's command line different precedence, so each is read in a pass of its
// own.
enum erlang_pass {
    ERLANG_PASS_FILES,    // -config
    ERLANG_PASS_CORE,     // Flags, and the settings of all applications but plugins.
    ERLANG_PASS_PLUGINS,  // These count over the files.
};
// `seen` has the paths that were set so far, since the first of two counts.
MUST_USE enum rc erlang_arguments_read(struct loader *l, const char *origin, const char *arguments,
                                       enum erlang_pass pass, struct config_list *seen);
