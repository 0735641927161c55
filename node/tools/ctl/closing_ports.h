// SPDX-License-Identifier: Apache-2.0
// For rolling_restart: the default ports of a node of 0.8.0 that a later release does not open in the same
// way. This file only serves that release.
#pragma once
#include "node/tools/ctl/target.h"

// Prints a warning for each such port of a member that runs `version` and is about to be upgraded.
void closing_ports_warn(struct target *t, const char *node, const char *version);
