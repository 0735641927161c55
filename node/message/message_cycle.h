// SPDX-License-Identifier: Apache-2.0
// Why a dead letter has come round to a queue in which it has died before. Pure, like message.h.
#pragma once
#include "node/base/buf.h"

// True if its last death in `queue` was at the delivery limit, and it has died in another queue since.
bool message_returns_from_limit(struct span annotations, struct span queue);
