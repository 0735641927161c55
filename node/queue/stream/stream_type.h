// SPDX-License-Identifier: Apache-2.0
// The stream: a replicated log that consumers read from an offset.
#pragma once
#include "node/queue/queue_type.h"

extern const struct queue_traits stream_traits;
