// SPDX-License-Identifier: Apache-2.0
// Finds a queue or an exchange by the name that listings show for it. A name that is not UTF-8 is shown in
// base64, and a request has no other way to give it. Thread: worker 0.
#pragma once
#include "node/broker/queues.h"
#include "node/broker/routing/exchanges.h"

// An object that really has the name comes first. Both return NULL if there is none.
const struct broker_queue *listed_queue(struct broker_vhost *v, struct span name);
const struct broker_exchange *listed_exchange(struct broker_vhost *v, struct span name);
