// SPDX-License-Identifier: Apache-2.0
// Retained messages. Owner thread: the worker's.
#pragma once
#include "node/protocol/mqtt/store.h"

// Adds the storing of the message to a command, or the clearing of its topic if it has no payload. Returns
// false, and adds nothing, if a limit does not allow it.
MUST_USE bool mqtt_retained_add(struct mqtt_service *s, struct meta_command *command, struct span vhost,
                                const struct mqtt_message *m);
// Submits such a command, unless it returns false. The command fails if the record of the publisher's client
// id changes first.
MUST_USE bool mqtt_retain(struct mqtt_service *s, struct span vhost, const struct mqtt_key *publisher,
                          const struct mqtt_message *m, meta_done_fn *done, void *ctx);
