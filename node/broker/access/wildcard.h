// SPDX-License-Identifier: Apache-2.0
// Patterns that match a whole name, as in the scopes of OAuth 2 tokens. Any thread.
//
// `*` matches any bytes, `{vhost}` stands for the name of the vhost, and `%XX` for the byte with that
// hexadecimal value. Every other byte stands for itself. A match never backtracks.
#pragma once
#include "node/base/buf.h"

#define WILDCARD_VHOST "{vhost}"

// Appends a pattern in printable ASCII that matches exactly `text`.
void wildcard_quote(struct buf *pattern, struct span text);
bool wildcard_matches(const char *pattern, struct span vhost, struct span name);
