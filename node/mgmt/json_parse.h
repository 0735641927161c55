// SPDX-License-Identifier: Apache-2.0
// Parses JSON that may hold the bodies of messages. Pure; any thread.
#pragma once
#include "node/base/span.h"
#include <jansson.h>

// Gives the same value, or NULL and the same error, as json_loadb with JSON_ALLOW_NUL added to the flags. It
// is about ten times as fast for long strings. `error` may be NULL, and says nothing after a success.
json_t *json_parse(struct span text, size_t flags, json_error_t *error);
