// SPDX-License-Identifier: Apache-2.0
// What a standby copies of MQTT: lasting sessions and retained messages. Thread: worker 0.
#pragma once
#include "node/broker/copy/copy.h"

struct mqtt_service;

extern const struct copy_kind mqtt_session_copy_kind, mqtt_retained_copy_kind;

bool mqtt_copy_has_records(const struct mqtt_service *s, struct span vhost);
// Prepares the sessions of a standby that is about to open. Those that were connected are offline from now
// on. After a forced promotion, their packet ids may be ahead of the queues, so these and the wills are
// dropped.
void mqtt_copy_promote(struct mqtt_service *s, struct span vhost, bool is_forced,
                       void (*done)(void *ctx, enum rc rc), void *ctx);
