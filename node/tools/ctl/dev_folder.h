// SPDX-License-Identifier: Apache-2.0
// The private folder that each dev node has in $TMPDIR while it runs. It holds the node's temporary data, and
// tells warrenctl about the node (docs/internals/formats.md).
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

// ---- For the node ----

// Gives the absolute path of a new, empty folder, or NULL after appending the reason to `error`.
char *dev_folder_create(struct buf *error);
// Adds the folder's name to the record, writes it, and locks it for as long as `*lock_fd` stays open.
// Returns 0 or an errno.
int dev_folder_claim(const char *folder, json_t *record, int *lock_fd);
// Notes that the node takes clients. Returns 0 or an errno.
int dev_folder_mark_ready(const char *folder);
// Safe in a signal handler. What it cannot remove is left to a later sweep.
void dev_folder_remove(const char *folder);
// Removes the folders of this user's nodes that have been killed.
void dev_folders_sweep(void);
// Whether a path, which need not exist, is or lies in the folder of a dev node, running or not.
bool dev_folders_contain(const char *path);

// ---- For tools ----

// Gives the records of this user's running nodes, each with its "folder".
json_t *dev_folders_list(void);
// Whether the node runs and has not been ready yet.
bool dev_folder_is_starting(const char *folder);
