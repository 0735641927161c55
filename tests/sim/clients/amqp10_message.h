// SPDX-License-Identifier: Apache-2.0
// Messages in the AMQP 1.0 format, which the clients of AMQP 1.0 and of the stream protocol share.
#pragma once
#include "tests/sim/clients/ledger.h"

void amqp10_message_put(struct buf *to, const struct message *m, struct span body);
// Sets the body, the redelivered flag and the offset. Returns false if the message is malformed.
bool amqp10_message_read(struct span encoded, struct delivery *out);
