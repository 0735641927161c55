// SPDX-License-Identifier: Apache-2.0
// The headers and annotations by which a message waits in a queue (docs/reference/delayed-messages.md). Pure,
// like message.h.
#pragma once
#include "node/message/message.h"
#include "proto/amqp09/table.h"

#define MESSAGE_DELIVERY_TIME "x-opt-delivery-time"
#define MESSAGE_DEFERRAL_TOKEN "x-opt-deferral-token"

// Larger numbers are read as this one, which is thousands of years away.
#define MESSAGE_MS_MAX (INT64_C(1) << 47)

// Reads a number of any type, or a string of digits. A fraction is rounded up, so that the message is not
// early, and a void or a negative number gives 0. Returns false for any other value.
MUST_USE bool message_read_ms(const struct table_value *v, int64_t *out);

// Gives the delivery time in milliseconds since 1970, or 0 if the message has none. Returns false, and gives
// 0, if its value is no time.
MUST_USE bool message_read_delivery_time(struct span header, struct span body, int64_t *out);
// Whether a JMS client has written the message. Its delivery time then holds in every queue that can delay.
bool message_is_from_jms(struct span header);
