// SPDX-License-Identifier: Apache-2.0
// The global parameter with which an operator keeps the cluster's level from rising
// (docs/operating/upgrading.md). broker.h says on which thread these functions run.
#pragma once
#include "node/broker/broker.h"

struct meta_command;

#define LEVEL_HOLD_PARAMETER "warren_hold_level"

// Whether the parameter exists and is not false.
bool broker_level_is_held(struct broker *b);
// Makes the command fail unless the parameter is still as this worker sees it.
void broker_level_hold_require(struct broker *b, struct meta_command *c);

bool broker_is_at_fifth_level(struct broker *b);
// Appends why `features`, a plural such as "quotas", cannot be used at the cluster's level.
void broker_level_explain(struct broker *b, const char *features, struct buf *why);
