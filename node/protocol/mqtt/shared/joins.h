// SPDX-License-Identifier: Apache-2.0
// The shared subscriptions that one SUBSCRIBE joins together. Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/steps.h"

// A part of struct mqtt_request. It begins zeroed.
struct mqtt_joins {
    struct shared_join *first, *last;
    struct shared_join *extending;  // The one whose queue is getting a longer x-expires.
    mqtt_step_fn *then;
    uint32_t count;
    uint32_t unanswered;  // Requests to the broker or the metadata store.
    size_t filter_bytes;  // Of all of them.
};

// Whether this shared filter can be handled while the gathered joins are not made yet.
bool mqtt_joins_take(const struct mqtt_client *c, struct span filter);
// Gathers a subscription that the client does not have, and appends its reason code to the request. That code
// is final only after mqtt_joins_make. The filter must lie in the request.
void mqtt_joins_add(struct mqtt_client *c, const struct mqtt_terms *t);
// Makes the subscriptions, and runs the step when none is left.
void mqtt_joins_make(struct mqtt_client *c, mqtt_step_fn *step);
// Gives up the queues that they have declared and never used.
void mqtt_joins_deinit(struct mqtt_joins *joins);
