// SPDX-License-Identifier: Apache-2.0
// Regular expressions (pattern.h). PCRE2's own match limit starts again at each position of the name, so the
// steps are counted in a callout that it makes before each item of the pattern.
//
// Callouts make the code about four times as large, and PCRE2 limits it to 64 KiB. A pattern that is too
// large for them is cut into parts that are not. If it cannot be cut, each step counts as a pass over all its
// code.
#include "node/broker/pattern.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/steps.h"
#include "node/broker/pattern_split.h"
#include <stdlib.h>

enum {
    GROUPS_PER_STEP = 32,
    COMPARISONS_PER_STEP = 64,
    SKIPPED_BYTES_PER_STEP = 16,
    CODE_BYTES_PER_STEP = 8,
    LARGE_STEPS_MAX = 5 * PATTERN_STEPS_MAX,  // For a pattern that was cut.
    LIST_STEPS_PER_BYTE = 16,                 // These are free for such a pattern.
    SPLIT_DEPTH_MAX = 5,
};

struct count {
    struct span text;
    uint64_t steps, steps_max;
    uint32_t item_steps;        // Backtracking copies all groups, so an item costs more if there are many.
    size_t position, item_len;  // At the last callout.
};

void pattern_init(struct pattern *p, const char *text)
{
    *p = (struct pattern){.text = mem_strndup(text, strlen(text))};
}

static void drop_halves(struct pattern *p)
{
    if (p->halves) {
        pattern_deinit(&p->halves[0]);
        pattern_deinit(&p->halves[1]);
        free(p->halves);
        p->halves = NULL;
    }
}

void pattern_deinit(struct pattern *p)
{
    drop_halves(p);
    free(p->text);
    pcre2_code_free(p->code);
}

static bool is_within_character(char byte)
{
    return ((uint8_t)byte & 0xC0) == 0x80;  // A continuation byte of UTF-8.
}

// Errors are cut off at a few hundred bytes, so a long pattern is quoted only just before its mistake.
static void explain(const char *text, size_t at, const char *reason, struct buf *why)
{
    enum { QUOTED_BYTES_MAX = 48 };
    if (strlen(text) <= QUOTED_BYTES_MAX) {
        buf_printf(why, "the pattern '%s' is not a valid regular expression: %s", text, reason);
        return;
    }
    size_t start = at > QUOTED_BYTES_MAX / 2 ? at - QUOTED_BYTES_MAX / 2 : 0, end = at + (text[at] != '\0');
    while (start > 0 && is_within_character(text[start])) {
        start--;
    }
    while (is_within_character(text[end])) {
        end++;
    }
    buf_printf(why, "the pattern is not a valid regular expression: %s, at byte %zu near '%.*s'", reason, at,
               (int)(end - start < QUOTED_BYTES_MAX ? end - start : QUOTED_BYTES_MAX), text + start);
}

bool pattern_check(const char *text, struct buf *why)
{
    int error;
    PCRE2_SIZE at;
    pcre2_code *code = pcre2_compile((PCRE2_SPTR)text, PCRE2_ZERO_TERMINATED, 0, &error, &at, NULL);
    if (!code) {
        PCRE2_UCHAR reason[120] = "";
        pcre2_get_error_message(error, reason, sizeof(reason));
        explain(text, at, (const char *)reason, why);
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

static bool compile_with(struct pattern *p, uint32_t options)
{
    int error;
    PCRE2_SIZE at;
    p->code =
        pcre2_compile((PCRE2_SPTR)p->text, PCRE2_ZERO_TERMINATED, p->options | options, &error, &at, NULL);
    p->is_counted = p->code && (options & PCRE2_AUTO_CALLOUT);
    return p->code != NULL;
}

static bool compile_halves(struct pattern *p, unsigned depth)
{
    struct buf texts[2] = {0};
    const enum pattern_split split =
        depth < SPLIT_DEPTH_MAX && !(p->options & PCRE2_LITERAL) ? pattern_split(p->text, texts) : SPLIT_NONE;
    if (split == SPLIT_NONE) {
        return false;
    }
    p->needs_both = split == SPLIT_BOTH;
    p->halves = mem_alloc(2 * sizeof(*p->halves));
    bool ok = true;
    for (int i = 0; i < 2; i++) {
        struct pattern *half = &p->halves[i];
        pattern_init(half, (const char *)texts[i].ptr);
        buf_deinit(&texts[i]);
        half->options = p->options;
        ok = ok && (compile_with(half, PCRE2_AUTO_CALLOUT) || compile_halves(half, depth + 1));
    }
    if (!ok) {
        drop_halves(p);
    }
    return ok;
}

bool pattern_compile(struct pattern *p)
{
    if (!compile_with(p, PCRE2_AUTO_CALLOUT) && compile_with(p, 0)) {
        compile_halves(p, 0);
    }
    return p->code != NULL;
}

// One item, such as a repeated class, may have compared many bytes with many ranges. The end of an
// alternative skips the later ones one by one.
static int count_step(pcre2_callout_block *at, void *ctx)
{
    struct count *c = ctx;
    const size_t moved = at->current_position > c->position ? at->current_position - c->position : 0;
    c->steps += c->item_steps + moved * c->item_len / COMPARISONS_PER_STEP;
    if (at->pattern_position < c->text.len && c->text.ptr[at->pattern_position] == '|') {
        c->steps += (c->text.len - at->pattern_position) / SKIPPED_BYTES_PER_STEP;
    }
    c->position = at->current_position;
    c->item_len = at->next_item_length;
    return c->steps > c->steps_max ? PCRE2_ERROR_CALLOUT : 0;
}

// PCRE2's limit counts only the points to which it can backtrack, and all the code may run between two of
// them.
static uint32_t limit_without_callouts(const struct pattern *p, struct span name, uint64_t steps)
{
    enum { CODE_MAX_BYTES = 64 << 10 };  // The real size depends on the build, and nodes must agree.
    uint32_t options = 0;
    pcre2_pattern_info(p->code, PCRE2_INFO_ALLOPTIONS, &options);
    const size_t positions = options & PCRE2_ANCHORED ? 1 : name.len + 1;
    return (uint32_t)(steps * CODE_BYTES_PER_STEP / (positions * CODE_MAX_BYTES));
}

static enum pattern_result run(struct matcher *m, const struct pattern *p, struct span name, struct count *c)
{
    if (p->halves) {
        const enum pattern_result first = run(m, &p->halves[0], name, c);
        const bool is_open = first == (p->needs_both ? PATTERN_MATCH : PATTERN_NO_MATCH);
        return is_open ? run(m, &p->halves[1], name, c) : first;
    }
    uint32_t groups = 0;
    pcre2_pattern_info(p->code, PCRE2_INFO_CAPTURECOUNT, &groups);
    *c = (struct count){.text = span_str(p->text),
                        .steps = p->is_counted ? c->steps : c->steps_max,
                        .steps_max = c->steps_max,
                        .item_steps = 1 + groups / GROUPS_PER_STEP};
    pcre2_set_callout(m->limits, p->is_counted ? count_step : NULL, c);
    pcre2_set_match_limit(m->limits,
                          p->is_counted ? LARGE_STEPS_MAX : limit_without_callouts(p, name, c->steps_max));
    const PCRE2_SPTR subject = name.len > 0 ? name.ptr : (PCRE2_SPTR) "";
    const int found = pcre2_match(p->code, subject, name.len, 0, 0, m->data, m->limits);
    const bool has_given_up = found == PCRE2_ERROR_CALLOUT || found == PCRE2_ERROR_MATCHLIMIT ||
                              found == PCRE2_ERROR_HEAPLIMIT || found == PCRE2_ERROR_DEPTHLIMIT;
    return has_given_up ? PATTERN_GAVE_UP : found >= 0 ? PATTERN_MATCH : PATTERN_NO_MATCH;
}

enum pattern_result pattern_match(struct matcher *m, struct pattern *p, struct span name, uint64_t *reserve)
{
    if (p->options == 0 && strcmp(p->text, ".*") == 0) {
        return PATTERN_MATCH;
    }
    if (!p->code && !pattern_compile(p)) {
        return PATTERN_NO_MATCH;
    }
    const uint64_t most = p->halves ? LARGE_STEPS_MAX : PATTERN_STEPS_MAX;
    const uint64_t free_steps = PATTERN_FREE_STEPS + (p->halves ? LIST_STEPS_PER_BYTE * strlen(p->text) : 0);
    struct count c = {.steps_max = min_u64(free_steps + *reserve, most)};
    const enum pattern_result result = run(m, p, name, &c);
    const uint64_t steps = result == PATTERN_GAVE_UP ? c.steps_max : c.steps;
    m->steps += steps;
    steps_add(steps);
    *reserve -= steps > free_steps ? steps - free_steps : 0;
    return result;
}

bool pattern_matches(struct matcher *m, struct pattern *p, struct span name)
{
    return pattern_match(m, p, name, &(uint64_t){PATTERN_STEPS_MAX}) == PATTERN_MATCH;
}
