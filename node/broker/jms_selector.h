// SPDX-License-Identifier: Apache-2.0
// The selectors of JMS, in the form in which RabbitMQ's JMS client sends them: a syntax tree that is written
// as an Erlang term, such as {'>',{'ident',<<"n">>},1}. They run on the evaluator of the SQL filters.
//
// Thread: any. A compiled selector is never changed.
#pragma once
#include "proto/amqp10/filter_program.h"

// Fills the empty `to`. Otherwise it leaves that empty, and returns a constant that says what is wrong.
const char *jms_selector_compile(struct span source, struct filter_program *to);
// `headers` is a field table. The work is added to `steps`.
bool jms_selector_matches(const struct filter_program *selector, struct span headers, uint64_t *steps);
