// SPDX-License-Identifier: Apache-2.0
// The global parameter with which an operator keeps the cluster's level from rising
// (docs/operating/upgrading.md). broker.h says on which thread these functions run.
#pragma once
#include "node/base/feature.h"
#include "node/broker/broker.h"

struct meta_command;

#define LEVEL_HOLD_PARAMETER "warren_hold_level"

// Whether the parameter exists and is not false.
bool broker_level_is_held(struct broker *b);
// Makes the command fail unless the parameter is still as this worker sees it.
void broker_level_hold_require(struct broker *b, struct meta_command *c);

// Appends why a feature cannot be used at the cluster's level.
void broker_feature_explain(struct broker *b, enum feature feature, struct buf *why);
// Appends only the end of that sentence, which says what the level waits for.
void broker_level_explain(struct broker *b, struct buf *why);
