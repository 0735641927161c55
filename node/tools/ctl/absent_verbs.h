// SPDX-License-Identifier: Apache-2.0
// The verbs of RabbitMQ's tools that Warren does not have, each with the reason.
#pragma once
#include "node/base/buf.h"

const char *absent_verb_reason(const char *verb);  // NULL for any other word.
void absent_verbs_reference(struct buf *out);      // Appends the table for docs/reference/cli.md.
