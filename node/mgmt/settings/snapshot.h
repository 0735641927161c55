// SPDX-License-Identifier: Apache-2.0
// A node's settings in a form that can be compared. Pure; any thread.
//
// A snapshot is a JSON object by key. An entry has "is_set" unless it is a default, the "scope" of its key
// (enum config_scope), and either its "value" or the "digests" of a secret. The items of a list make one
// entry, whose key ends in `*`.
#pragma once
#include "node/config/config.h"
#include "node/plugin/plugin.h"
#include <jansson.h>

// It takes some milliseconds. Its digests have no key, so it must not leave the host.
json_t *snapshot_take(const struct node_config *c);
// Gives a shallow copy with the entry `plugins.NAME` for each of these plugins.
json_t *snapshot_with_plugins(json_t *snapshot, plugin_set plugins);
// Gives the entries that nodes should agree on. Each secret is digested again under each cluster secret of
// `c`, so that nobody without one of them can test a guess. Without `c`, secrets are left out.
json_t *snapshot_for_peers(json_t *snapshot, const struct node_config *c);

// Either entry may be NULL. A default does not differ from a key that is absent.
bool snapshot_entries_differ(const json_t *a, const json_t *b);
// Appends the value in quotes, or what stands for a secret or for a NULL entry.
void snapshot_entry_describe(const json_t *entry, struct buf *out);
// Gives an array of objects with the "key" and a description of its "old" and "new" value.
json_t *snapshot_changes(json_t *before, json_t *after);
