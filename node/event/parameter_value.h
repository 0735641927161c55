// SPDX-License-Identifier: Apache-2.0
// The JSON value of a parameter as a field of an event, without its secrets. Pure; any thread.
#pragma once
#include "node/base/buf.h"

// Appends the entry "value" to a field table. Whatever stands under a name that suggests a secret is hidden,
// and so is the whole value if the parameter has such a name. A URI loses its user, password and query.
void parameter_value_put(struct buf *to, struct span parameter, const char *json);
