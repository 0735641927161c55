// SPDX-License-Identifier: Apache-2.0
// The classic queue: the shared state machine on one node.
#pragma once
#include "node/queue/queue_type.h"

extern const struct queue_traits classic_traits;
