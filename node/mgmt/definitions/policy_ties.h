// SPDX-License-Identifier: Apache-2.0
// Of matching policies with equal priority, Warren applies the first by name, and RabbitMQ any one.
#pragma once
#include <jansson.h>

// Adds a warning for each pair of such policies in a prepared document that have different definitions, and
// match one of its queues or exchanges. Thread: any but a worker.
void policy_ties_warn(json_t *document, json_t *warnings);
