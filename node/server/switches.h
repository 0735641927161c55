// SPDX-License-Identifier: Apache-2.0
// What an operator switches in a running node: its plugins, and the suspension of its client listeners.
#pragma once
#include "node/mgmt/mgmt.h"

struct node;

extern const struct mgmt_switches node_switches;

// Main thread. Appends a line for each fault in the configuration's list of plugins.
void switches_check_config(const struct node_config *config, struct buf *warnings);
// Main thread, before the listeners are prepared. Decides which plugins run.
MUST_USE enum rc switches_load(struct node *n, struct buf *error);
// Any thread; the `missing_plugin` hook of struct broker_config.
const char *switches_missing_plugin(void *node, struct span exchange_type);
