// SPDX-License-Identifier: Apache-2.0
// The files that say which plugins a node runs (docs/reference/plugins.md). Any thread that may block.
//
// The configuration's file is RabbitMQ's enabled_plugins. A node usually cannot write there, so it remembers
// the changes of rabbitmq-plugins in a file of the same format in its data directory, which takes precedence.
#pragma once
#include "node/base/rc.h"
#include "node/plugin/plugin.h"

struct plugin_file {
    struct plugin_choice choice;
    struct buf absent;  // The enabled plugins that Warren lacks. Each name is followed by a NUL.
};

// Adds what the file says to `f`. A file that does not exist says nothing. After an error, which is appended
// to `why`, `f` is as it was.
MUST_USE enum rc plugin_file_read(const char *path, struct plugin_file *f, struct buf *why);
// The same for the configuration's file and its key warren.enabled_plugins.
MUST_USE enum rc plugin_file_read_configured(const struct node_config *config, struct plugin_file *f,
                                             struct buf *why);
// The file is on disk when this returns RC_OK.
MUST_USE enum rc plugin_file_write(const char *path, const struct plugin_file *f, struct buf *why);
void plugin_file_deinit(struct plugin_file *f);

// The names in `absent`: pass NULL for the first. Returns NULL behind the last.
const char *plugin_file_next_absent(const struct plugin_file *f, const char *previous);
// Gives the path of the file in a data directory.
char *plugin_file_in(const char *data_dir);
