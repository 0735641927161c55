// SPDX-License-Identifier: Apache-2.0
// The regular expressions of permissions, policies and requests: PCRE2, matched anywhere in a name.
//
// The work of a match is counted in steps, over all its starting positions. The count depends only on the
// pattern and the name, so all nodes agree on what matches.
#pragma once
#define PCRE2_CODE_UNIT_WIDTH 8
#include "node/base/buf.h"
#include <pcre2.h>

struct pattern {
    char *text;              // Owned.
    pcre2_code *code;        // Compiled at the first match, because most workers never need most patterns.
    uint32_t options;        // Of pcre2_compile.
    bool is_counted;         // False if `code` has no callouts, because the pattern is too large for them.
    bool needs_both;         // A name must match both halves, not just one.
    struct pattern *halves;  // NULL, or two patterns that are matched in place of `code` (pattern_split.h).
};
void pattern_init(struct pattern *p, const char *text);
void pattern_deinit(struct pattern *p);
// Returns false and appends the reason to `why` if the text is no regular expression.
MUST_USE bool pattern_check(const char *text, struct buf *why);

// What matching needs; one for each thread.
struct matcher {
    pcre2_match_data *data;
    pcre2_match_context *limits;
    uint64_t steps;  // Of all matches so far. One whose steps cannot be counted adds the most it may take.
};
void matcher_init(struct matcher *m);
void matcher_deinit(struct matcher *m);

enum {
    PATTERN_FREE_STEPS = 2000,    // Every match may take these. Ordinary patterns need a few dozen.
    PATTERN_STEPS_MAX = 100000,   // About a millisecond.
    PATTERN_HEAP_MAX_KIB = 4096,  // For the backtracking of one match.
};
enum pattern_result { PATTERN_NO_MATCH, PATTERN_MATCH, PATTERN_GAVE_UP };
MUST_USE bool pattern_compile(struct pattern *p);  // False if the text is no regular expression.
// Steps beyond the free ones are taken from `reserve`, which several matches can share.
enum pattern_result pattern_match(struct matcher *m, struct pattern *p, struct span name, uint64_t *reserve);
// A match with a reserve of its own. One that is given up counts as no match.
bool pattern_matches(struct matcher *m, struct pattern *p, struct span name);
