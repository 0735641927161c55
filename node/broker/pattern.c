// SPDX-License-Identifier: Apache-2.0
// Regular expressions (pattern.h).
#include "node/broker/pattern.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { MATCH_STEPS_MAX = 100000 };

void pattern_init(struct pattern *p, const char *text)
{
    *p = (struct pattern){.text = mem_strndup(text, strlen(text))};
}

void pattern_deinit(struct pattern *p)
{
    free(p->text);
    pcre2_code_free(p->code);
}

bool pattern_check(const char *text, struct buf *why)
{
    int error;
    PCRE2_SIZE at;
    pcre2_code *code = pcre2_compile((PCRE2_SPTR)text, PCRE2_ZERO_TERMINATED, 0, &error, &at, NULL);
    if (!code) {
        PCRE2_UCHAR reason[120] = "";
        pcre2_get_error_message(error, reason, sizeof(reason));
        buf_printf(why, "the pattern '%s' is not a valid regular expression: %s", text, (char *)reason);
        return false;
    }
    pcre2_code_free(code);
    return true;
}

void matcher_init(struct matcher *m)
{
    *m = (struct matcher){.data = pcre2_match_data_create(1, NULL),
                          .limits = pcre2_match_context_create(NULL)};
    assert(m->data && m->limits);
    pcre2_set_match_limit(m->limits, MATCH_STEPS_MAX);
}

void matcher_deinit(struct matcher *m)
{
    pcre2_match_data_free(m->data);
    pcre2_match_context_free(m->limits);
}

bool pattern_matches(struct matcher *m, struct pattern *p, struct span name)
{
    if (strcmp(p->text, ".*") == 0) {
        return true;
    }
    if (!p->code) {
        int error;
        PCRE2_SIZE at;
        p->code = pcre2_compile((PCRE2_SPTR)p->text, PCRE2_ZERO_TERMINATED, 0, &error, &at, NULL);
    }
    const PCRE2_SPTR subject = name.len > 0 ? name.ptr : (PCRE2_SPTR) "";
    return p->code && pcre2_match(p->code, subject, name.len, 0, 0, m->data, m->limits) >= 0;
}
