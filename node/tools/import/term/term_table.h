// SPDX-License-Identifier: Apache-2.0
// RabbitMQ's decoded arguments and headers, as AMQP field tables. Any thread.
//
// Each function returns false for a term of another shape, and may then have appended a part.
#pragma once
#include "node/tools/import/term/term.h"

// Appends a list of {Key, Type, Value} in its order, without the table's length. It passes table_check.
MUST_USE bool term_put_table(const struct term *list, struct buf *out);
// Appends a type's letter and a value, as they follow a key or stand in an array.
MUST_USE bool term_put_field(const struct term *type, const struct term *value, struct buf *out);
