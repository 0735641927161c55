// SPDX-License-Identifier: Apache-2.0
// Messages that RabbitMQ 3 accepted or converted differently (docs/reference/compatibility.md).
// Thread: the session's worker.
#pragma once
#include "node/session/behaviours.h"
#include "proto/amqp10/sections.h"

// The rewritten parts of one message that is being published. It starts zeroed.
struct old_message {
    struct buf completed, header;
    struct span reply_to;  // The message's property.
};
void old_message_deinit(struct old_message *m);

// `message` decodes and has no body. Returns it with an empty data section.
struct span old_message_add_body(struct old_message *m, struct span message);
// Lets other protocols see the reply-to address /queue/Q as Q, if the vhost has that behaviour.
void old_message_convert_reply_to(struct old_message *m, const struct session *session,
                                  struct publication *p);
