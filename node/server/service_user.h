// SPDX-License-Identifier: Apache-2.0
// Root can read what the service cannot, so a check that root runs becomes the service's user for good
// (docs/reference/configuration.md). Main thread, before any other runs.
#pragma once
#include "node/config/config.h"

// node_config_load for a check.
MUST_USE enum rc service_user_load_config(struct node_config *c, const struct config_sources *sources,
                                          struct buf *warnings, struct buf *error);
// Whether a node with this data directory may run as the user of this process.
bool service_user_is_present_one(const char *data_dir);
