// SPDX-License-Identifier: Apache-2.0
// The two formats of a trace file, which are RabbitMQ's. Pure; any thread.
#pragma once
#include "node/event/tracing.h"

// Appends one entry: a line of JSON, or a block of text in which control characters are escaped.
void trace_format(struct buf *to, const struct trace_record *record, bool is_json);
