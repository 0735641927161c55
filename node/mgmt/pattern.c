// SPDX-License-Identifier: Apache-2.0
// Regular expressions from requests. Matching runs on worker 0, so its cost is bounded.
#include "node/base/mem.h"
#include "node/broker/pattern.h"
#include "node/mgmt/operation.h"
#include <stdlib.h>

enum { REQUEST_RESERVE_STEPS = 10 * PATTERN_STEPS_MAX };  // Shared by all names of a request.

struct mgmt_pattern {
    struct pattern pattern;
    struct matcher matcher;
    uint64_t reserve;
    bool has_given_up;
};

struct mgmt_pattern *mgmt_pattern_create(const char *text, enum mgmt_match how)
{
    struct mgmt_pattern *p = mem_alloc(sizeof(*p));
    *p = (struct mgmt_pattern){.reserve = REQUEST_RESERVE_STEPS};
    matcher_init(&p->matcher);
    pattern_init(&p->pattern, text);
    p->pattern.options = how == MGMT_MATCH_REGEX       ? 0
                         : how == MGMT_MATCH_SUBSTRING ? PCRE2_CASELESS | PCRE2_LITERAL
                                                       : PCRE2_CASELESS;
    if (!pattern_compile(&p->pattern)) {
        mgmt_pattern_destroy(p);
        return NULL;
    }
    return p;
}

struct mgmt_pattern *request_pattern(struct mgmt_request *r, const char *text, enum mgmt_match how)
{
    struct mgmt_pattern *p = mgmt_pattern_create(text, how);
    if (!p) {
        struct buf why = {0};
        if (how == MGMT_MATCH_SUBSTRING || pattern_check(text, &why)) {
            buf_printf(&why, "the pattern is too long");
        }
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "%.*s", SPAN_TEXT(buf_span(&why)));
        buf_deinit(&why);
    }
    return p;
}

bool mgmt_pattern_has_given_up(const struct mgmt_pattern *p)
{
    return p->has_given_up;
}

void mgmt_pattern_destroy(struct mgmt_pattern *p)
{
    if (p) {
        pattern_deinit(&p->pattern);
        matcher_deinit(&p->matcher);
        free(p);
    }
}

bool mgmt_pattern_matches(struct mgmt_pattern *p, struct span s)
{
    const enum pattern_result result =
        p->has_given_up ? PATTERN_GAVE_UP : pattern_match(&p->matcher, &p->pattern, s, &p->reserve);
    p->has_given_up = result == PATTERN_GAVE_UP;
    return result == PATTERN_MATCH;
}

bool request_pattern_finished(struct mgmt_request *r, const struct mgmt_pattern *p)
{
    if (p->has_given_up) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the pattern '%s' takes too long to match; simplify it",
                  p->pattern.text);
    }
    return !p->has_given_up;
}
