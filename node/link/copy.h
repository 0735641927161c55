// SPDX-License-Identifier: Apache-2.0
// What a standby copies of shovels and federation: their parameters, and the state that they have saved.
#pragma once
#include "node/broker/copy/copy.h"

extern const struct copy_kind link_parameter_copy_kind, link_state_copy_kind;
