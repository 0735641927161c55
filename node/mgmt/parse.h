// SPDX-License-Identifier: Apache-2.0
// Checks a request before anything runs. Pure functions over JSON; any thread.
#pragma once
#include "node/mgmt/table.h"
#include <jansson.h>

// Whether an option may be given several times, so that all of its values count. It is then sent as a list of
// texts.
bool mgmt_option_combines(const char *name);
enum { MGMT_OPTION_VALUES_MAX = 16 };

// Checks the types of a request's fields, so that operations can rely on them. Returns false after appending
// the reason to `error`.
MUST_USE bool mgmt_parse_shape(json_t *request, struct buf *error);
// Checks the number of arguments, the required options and the names of columns against the operation.
MUST_USE bool mgmt_parse_usage(const struct mgmt_op *op, json_t *request, struct buf *error);
// Reads a timeout in seconds, or "infinity". Zero gives 0, which means the operation's default.
MUST_USE bool mgmt_parse_timeout(const char *text, uint64_t *ms);
// Reads a decimal number of at most `max`, with nothing before or after it.
MUST_USE bool mgmt_parse_number(const char *text, uint64_t max, uint64_t *out);

// The columns that a checked request asks of a listing, as a new array of names.
json_t *mgmt_parse_columns(const struct mgmt_op *op, json_t *request);
// Whether a list of words separated by spaces contains `word`.
bool mgmt_has_word(const char *words, const char *word);
// Appends the operation's banner with the request's values filled in.
void mgmt_banner_render(const struct mgmt_op *op, json_t *request, const char *node, struct buf *out);
