// SPDX-License-Identifier: Apache-2.0
// Filter expressions: the property filters and the SQL filter that RabbitMQ takes from OASIS "AMQP Filter
// Expressions Version 1.0" (docs/reference/amqp10.md). Both kinds are compiled to one program.
//
// Thread: any. A compiled filter is never changed.
#pragma once
#include "proto/amqp10/value.h"

enum {
    AMQP10_FILTER_ENTRIES_MAX = 16,  // Of one property filter.
    AMQP10_SQL_CHARACTERS_MAX = 4096,
    AMQP10_SQL_TOKENS_MAX = 200,
    // A step takes about as long as comparing a few bytes. A message that needs more steps does not match.
    AMQP10_FILTER_STEPS_MAX = 4 << 20,
};

struct amqp10_filter;

// Compiles the filter expressions in a source's filter set. One that is not valid is passed over, and a later
// one replaces an earlier one that it cannot go with. Returns NULL if none is left.
struct amqp10_filter *amqp10_filter_create(const struct amqp10_value *filter_set);
void amqp10_filter_destroy(struct amqp10_filter *f);  // `f` may be NULL here and in the next two.
// Whether the filter applies the entry of the filter set with this index.
bool amqp10_filter_has_entry(const struct amqp10_filter *f, uint32_t index);
size_t amqp10_filter_bytes(const struct amqp10_filter *f);

// Bytes that are no message are treated like a message without properties. The steps are added to `steps`.
bool amqp10_filter_matches(const struct amqp10_filter *f, struct span message, int64_t now_ms,
                           uint64_t *steps);
