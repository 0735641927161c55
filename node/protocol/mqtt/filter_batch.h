// SPDX-License-Identifier: Apache-2.0
// The filters of one SUBSCRIBE or UNSUBSCRIBE whose changes are stored together. Owner thread: the worker's.
//
// subscribe.c checks the filters one after the other, and adds each that changes a subscription. A filter
// that depends on the outcome of an earlier one begins the next batch.
#pragma once
#include "node/protocol/mqtt/outbox/qos_routing.h"
#include "node/protocol/mqtt/steps.h"

enum mqtt_change_kind {
    MQTT_CHANGE_DIRECT,       // The subscription needs no queue.
    MQTT_CHANGE_BIND,         // It is new, or stays in its queue.
    MQTT_CHANGE_MOVE,         // It goes to the session's other queue.
    MQTT_CHANGE_GET_QUEUE,    // It has been direct.
    MQTT_CHANGE_UNSUBSCRIBE,  // It has ended.
};

struct mqtt_filter_change {
    enum mqtt_change_kind kind;
    enum mqtt_way way;         // The one that the subscription takes from now on, or has taken until its end.
    struct mqtt_terms terms;   // The filter lies in the request.
    struct mqtt_terms former;  // Of a subscription that moves.
    unsigned waiting_ways;     // The result of mqtt_ways_subscribe.
    struct mqtt_source *left;  // Of a shared subscription that has ended.
};

// A part of struct mqtt_request. It begins zeroed.
struct mqtt_filter_batch {
    struct batch_member *first, *last;
    struct batch_member *granting;  // The next one to become a subscription.
    mqtt_step_fn *then;
    uint32_t count;
    uint32_t unanswered;  // Requests to the broker.
    uint32_t new_count;   // The subscriptions that it is going to add,
    size_t new_bytes;     // and the length of their filters.
    enum mqtt_way way;    // That of its latest change.
};

// Whether the change may be made together with those in the batch. Only `kind`, `way` and `terms` are read.
bool mqtt_batch_takes(struct mqtt_client *c, const struct mqtt_filter_change *change);
// Copies the change, whose backlogs must be open, and appends its reason code to the request. That code is
// final only after mqtt_batch_apply.
void mqtt_batch_add(struct mqtt_client *c, const struct mqtt_filter_change *change);
// Makes the changes, closes the request's backlogs, and runs the step with an empty batch.
void mqtt_batch_apply(struct mqtt_client *c, mqtt_step_fn *step);
void mqtt_batch_deinit(struct mqtt_filter_batch *batch);
