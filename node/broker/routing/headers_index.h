// SPDX-License-Identifier: Apache-2.0
// Finds the bindings of a headers exchange that a message may match, so that the others need not be tried.
//
// A binding that needs all of its arguments is filed under one of them, and one that needs any under each.
// The keys are hashes, so the caller must still try each candidate. Thread: the broker's.
#pragma once
#include "node/broker/routing/exchange_type.h"
#include "proto/amqp09/table.h"

// An `any` binding with more arguments is tried for every message. This bounds the memory for each binding.
enum { HEADERS_INDEX_KEYS_MAX = 16 };

// Equal for an argument and a header that satisfies it. A void value stands for the header's presence.
uint64_t headers_index_key(struct span name, const struct table_value *value);
// How many bindings are filed under the key.
uint32_t headers_index_count(const struct exchange *x, uint64_t key);

// A binding without keys is a candidate for every message.
void headers_index_add(struct exchange *x, struct binding *b, const uint64_t *keys, uint32_t count);
void headers_index_remove(struct exchange *x, struct binding *b);
// Calls `each` once for every candidate.
void headers_index_visit(struct exchange *x, struct routing *r,
                         void (*each)(struct routing *r, const struct binding *b));
