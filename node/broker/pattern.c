// SPDX-License-Identifier: Apache-2.0
// Regular expressions (pattern.h). PCRE2's own match limit starts again at each position of the name, so the
// steps are counted in a callout that it makes before each item of the pattern.
#include "node/broker/pattern.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { GROUPS_PER_STEP = 32, COMPARISONS_PER_STEP = 64, UNCOUNTED_STEPS_MAX = 5 * PATTERN_STEPS_MAX };

struct count {
    uint64_t steps, steps_max;
    uint32_t item_steps;        // Backtracking copies all groups, so an item costs more if there are many.
    size_t position, item_len;  // At the last callout.
};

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
    pcre2_set_heap_limit(m->limits, PATTERN_HEAP_MAX_KIB);
}

void matcher_deinit(struct matcher *m)
{
    pcre2_match_data_free(m->data);
    pcre2_match_context_free(m->limits);
}

bool pattern_compile(struct pattern *p)
{
    int error;
    PCRE2_SIZE at;
    const PCRE2_SPTR text = (PCRE2_SPTR)p->text;
    p->code = pcre2_compile(text, PCRE2_ZERO_TERMINATED, p->options | PCRE2_AUTO_CALLOUT, &error, &at, NULL);
    p->is_counted = p->code != NULL;
    if (!p->code) {
        p->code = pcre2_compile(text, PCRE2_ZERO_TERMINATED, p->options, &error, &at, NULL);
    }
    return p->code != NULL;
}

// One item, such as a repeated class, may have compared many bytes with many ranges.
static int count_step(pcre2_callout_block *at, void *ctx)
{
    struct count *c = ctx;
    const size_t moved = at->current_position > c->position ? at->current_position - c->position : 0;
    c->steps += c->item_steps + moved * c->item_len / COMPARISONS_PER_STEP;
    c->position = at->current_position;
    c->item_len = at->next_item_length;
    return c->steps > c->steps_max ? PCRE2_ERROR_CALLOUT : 0;
}

// Without callouts the steps are divided among the starting positions.
static uint32_t steps_per_position(const struct pattern *p, struct span name, const struct count *c)
{
    uint32_t options = 0;
    pcre2_pattern_info(p->code, PCRE2_INFO_ALLOPTIONS, &options);
    const size_t positions = options & PCRE2_ANCHORED ? 1 : name.len + 1;
    const size_t share = UNCOUNTED_STEPS_MAX / (positions * c->item_steps);
    return (uint32_t)(share < c->steps_max ? share : c->steps_max);
}

enum pattern_result pattern_match(struct matcher *m, struct pattern *p, struct span name, uint64_t *reserve)
{
    if (p->options == 0 && strcmp(p->text, ".*") == 0) {
        return PATTERN_MATCH;
    }
    if (!p->code && !pattern_compile(p)) {
        return PATTERN_NO_MATCH;
    }
    uint32_t groups = 0;
    pcre2_pattern_info(p->code, PCRE2_INFO_CAPTURECOUNT, &groups);
    const uint64_t allowed = PATTERN_FREE_STEPS + *reserve;
    struct count c = {.steps_max = allowed < PATTERN_STEPS_MAX ? allowed : PATTERN_STEPS_MAX,
                      .item_steps = 1 + groups / GROUPS_PER_STEP};
    pcre2_set_callout(m->limits, count_step, &c);
    pcre2_set_match_limit(m->limits, p->is_counted ? UNCOUNTED_STEPS_MAX : steps_per_position(p, name, &c));
    const PCRE2_SPTR subject = name.len > 0 ? name.ptr : (PCRE2_SPTR) "";
    const int found = pcre2_match(p->code, subject, name.len, 0, 0, m->data, m->limits);
    const bool has_given_up = found == PCRE2_ERROR_CALLOUT || found == PCRE2_ERROR_MATCHLIMIT ||
                              found == PCRE2_ERROR_HEAPLIMIT || found == PCRE2_ERROR_DEPTHLIMIT;
    const uint64_t steps = has_given_up ? c.steps_max : c.steps;
    m->steps += p->is_counted || has_given_up ? steps : PATTERN_FREE_STEPS;
    *reserve -= steps > PATTERN_FREE_STEPS ? steps - PATTERN_FREE_STEPS : 0;
    return has_given_up ? PATTERN_GAVE_UP : found >= 0 ? PATTERN_MATCH : PATTERN_NO_MATCH;
}

bool pattern_matches(struct matcher *m, struct pattern *p, struct span name)
{
    return pattern_match(m, p, name, &(uint64_t){PATTERN_STEPS_MAX}) == PATTERN_MATCH;
}
