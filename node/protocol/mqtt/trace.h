// SPDX-License-Identifier: Apache-2.0
// Tracing for the deliveries that pass no queue. Thread: the worker's.
#pragma once
#include "node/protocol/mqtt/client.h"
#include "node/session/observer.h"

// Reports the message as a delivery from the queue that RabbitMQ has for subscriptions at QoS 0.
// `exchange` is the one that it was published to, by which tracing knows its own copies.
void mqtt_trace_direct(struct mqtt_client *c, struct span exchange, const struct mqtt_message *m);
