// SPDX-License-Identifier: Apache-2.0
// The queues of MQTT sessions, as routing sees them. Thread: the broker's worker.
#pragma once

#define MQTT_SESSION_QUEUE_PREFIX "mqtt-subscription-"

struct binding;

// For the projection: the binding has come or is going, and the broker's version counts that.
void session_queues_note_binding(const struct binding *binding);
