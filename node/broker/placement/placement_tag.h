// SPDX-License-Identifier: Apache-2.0
// RabbitMQ lets each queue name the node tag over whose values its replicas are spread. Here a node has one
// zone, which counts for every queue, so a queue may name only a tag that stands for it.
// Thread: as for broker.h.
#pragma once
#include "node/broker/broker.h"

// Checks the tag among a queue's arguments or in a policy's definition, if there is one.
MUST_USE bool broker_placement_tag_check(const struct broker *b, struct span table, bool are_arguments,
                                         struct buf *why);
