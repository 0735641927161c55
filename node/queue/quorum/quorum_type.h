// SPDX-License-Identifier: Apache-2.0
// The quorum queue: the shared state machine on a Raft group.
#pragma once
#include "node/queue/queue_type.h"

extern const struct queue_traits quorum_traits;
