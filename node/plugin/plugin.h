// SPDX-License-Identifier: Apache-2.0
// The plugins that Warren has, by RabbitMQ's names. Pure functions over constant tables; any thread.
#pragma once
#include "node/base/buf.h"

struct node_config;

// Bit i stands for plugin_at(i). The numbers may change between versions, so files hold names.
typedef uint64_t plugin_set;

struct plugin {
    const char *name;
    const char *description;
    const char *needs[3];  // Other plugins, which run whenever this one does.
    bool is_on_by_default;
    const char *exchange_type;  // New exchanges of this type can only be declared while it runs. May be NULL.
    const char *api_path;       // The routes below /api/PATH only exist while it runs. May be NULL.
    // Names the setting that depends on it, if the node has one. It then runs and cannot be disabled.
    const char *(*needed_by)(const struct node_config *config);
};

// What a file says.
struct plugin_choice {
    plugin_set enabled, disabled;
};

const struct plugin *plugin_at(uint32_t number);  // NULL behind the last one.
plugin_set plugin_named(struct span name);        // Empty if Warren has no such plugin.
plugin_set plugins_all(void);
// The plugin that opens the listeners of a protocol. Empty if they are always open.
plugin_set plugin_of_protocol(uint32_t protocol);
plugin_set plugins_with_needs(plugin_set set);
plugin_set plugins_with_dependants(plugin_set set);
// Appends the names, separated by a comma and a space.
void plugins_put_names(struct buf *out, plugin_set set);

// Where the two disagree, `later` holds.
struct plugin_choice plugin_choice_merge(struct plugin_choice earlier, struct plugin_choice later);
plugin_set plugins_to_run(const struct node_config *config, struct plugin_choice choice);
// Those that `list` marks with E: the named ones, and those that run for their own sake without being named.
plugin_set plugins_explicit(const struct node_config *config, struct plugin_choice choice);

// The name of a plugin that does not run and is needed for this, or NULL.
const char *plugin_missing_for_exchange(plugin_set running, struct span type);
const char *plugin_missing_for_api(plugin_set running, const char *path);
