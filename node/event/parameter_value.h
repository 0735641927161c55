// SPDX-License-Identifier: Apache-2.0
// The JSON value of a parameter as a field of an event, without its secrets. Pure; any thread.
#pragma once
#include "node/base/buf.h"

// Appends the entry "value" to a field table, as secret_filter leaves it.
void parameter_value_put(struct buf *to, struct span parameter, const char *json);
