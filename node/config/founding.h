// SPDX-License-Identifier: Apache-2.0
// What the configuration says about founding a new cluster. None of it concerns a node that joins one, or
// that has data. Any thread.
#pragma once
#include "node/config/config.h"

// Why a cluster that is founded with this configuration would be open to anybody, or NULL.
const char *founding_refusal(const struct node_config *c);
// The user that a new cluster starts with, or NULL. With load_definitions, only one that was set counts.
const char *founding_user(const struct node_config *c);
