// SPDX-License-Identifier: Apache-2.0
// Virtual hosts.
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/broker.h"

struct broker_vhost *broker_vhost_find(struct broker *b, struct span name);
void broker_vhost_each(struct broker *b, void (*each)(void *ctx, struct broker_vhost *v, struct span name),
                       void *ctx);
