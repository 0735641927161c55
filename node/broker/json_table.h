// SPDX-License-Identifier: Apache-2.0
// Turns the arguments that an operator gives in JSON into a field table. Any thread.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

// Appends the members of `object`, which may be NULL. Returns false, with the reason in `why`, if a key is
// too long or the nesting too deep.
MUST_USE bool json_put_table(const json_t *object, struct buf *to, struct buf *why);
