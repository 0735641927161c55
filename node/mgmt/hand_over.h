// SPDX-License-Identifier: Apache-2.0
// Makes an answer fit to leave worker 0.
#pragma once
#include <jansson.h>

// Takes an answer, and returns an equal one that shares no value with its request or its operation, which
// worker 0 may go on using. A large answer (json_is_large) is not copied, so an operation that can make one
// must give up its own references before it answers.
json_t *mgmt_hand_over(json_t *answer);
