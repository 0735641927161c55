// SPDX-License-Identifier: Apache-2.0
// What list_consumers shares with doctor. Any worker.
#pragma once
#include "node/queue/consumer_progress.h"
#include <jansson.h>

// The consumer's last acknowledgement in milliseconds since 1970, or null. New reference.
json_t *consumer_acknowledged_at(const struct consumer_status *status);
