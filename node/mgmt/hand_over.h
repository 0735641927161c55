// SPDX-License-Identifier: Apache-2.0
// Makes an answer fit to leave worker 0.
#pragma once
#include <jansson.h>

typedef void hand_over_fn(void *ctx, json_t *answer);

// Takes an answer, and gives `send` an equal one that shares no value with its request or its operation. A
// small one is copied and sent at once. A large one (json_is_large) is sent after the present callback has
// returned, and the operation must have given up its own references by then.
void mgmt_hand_over(json_t *answer, hand_over_fn *send, void *ctx);
