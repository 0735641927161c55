// SPDX-License-Identifier: Apache-2.0
// Connects the leaders of a worker's queues to the layers above them: names, deletion and dead-lettering.
#pragma once
#include "node/server/node.h"

// Fills in the consumer timeouts.
void queue_hooks_configure(const struct node_config *config, struct queue_service_config *out);
// Call once the worker has its queue service, its broker and its session service.
void queue_hooks_attach(struct node_worker *w);
