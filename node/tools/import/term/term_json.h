// SPDX-License-Identifier: Apache-2.0
// The JSON values that RabbitMQ keeps as terms. Each function returns a new reference, or NULL for a term
// that JSON cannot hold. Any thread.
#pragma once
#include "node/tools/import/term/term.h"
#include <jansson.h>

// A map or a list of pairs is an object, and an empty list is an array.
json_t *term_json(const struct term *t);
// The same where only an object makes sense.
json_t *term_json_object(const struct term *t);
// An atom, a binary or a list of characters.
json_t *term_json_text(const struct term *t);
