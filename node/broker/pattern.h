// SPDX-License-Identifier: Apache-2.0
// The regular expressions of permissions and policies: PCRE2, matched anywhere in a name.
#pragma once
#define PCRE2_CODE_UNIT_WIDTH 8
#include "node/base/buf.h"
#include <pcre2.h>

struct pattern {
    char *text;        // Owned.
    pcre2_code *code;  // Compiled at the first match, because most workers never need most patterns.
};
void pattern_init(struct pattern *p, const char *text);
void pattern_deinit(struct pattern *p);
// Returns false and appends the reason to `why` if the text is no regular expression.
MUST_USE bool pattern_check(const char *text, struct buf *why);

// What matching needs; one for each thread.
struct matcher {
    pcre2_match_data *data;
    pcre2_match_context *limits;
};
void matcher_init(struct matcher *m);
void matcher_deinit(struct matcher *m);
// The work for one match is bounded. A match that reaches the bound counts as no match.
bool pattern_matches(struct matcher *m, struct pattern *p, struct span name);
