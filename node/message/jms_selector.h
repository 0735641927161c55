// SPDX-License-Identifier: Apache-2.0
// The selectors of JMS, in the form in which RabbitMQ's JMS client sends them: a syntax tree that is written
// as an Erlang term, such as {'>',{'ident',<<"n">>},1}. They run on the evaluator of the SQL filters.
//
// Thread: any. A compiled selector is never changed.
#pragma once
#include "node/base/span.h"

struct jms_selector;

// Returns NULL if the selector is not valid. `*error` is then a constant that says why.
struct jms_selector *jms_selector_create(struct span source, const char **error);
void jms_selector_destroy(struct jms_selector *s);  // `s` may be NULL.
// `headers` is a field table. The work is added to `steps`.
bool jms_selector_matches(const struct jms_selector *s, struct span headers, uint64_t *steps);
