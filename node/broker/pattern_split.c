// SPDX-License-Identifier: Apache-2.0
// One pass over the text finds the bar to cut at, and a second finds the groups around it (pattern_split.h).
#include "node/broker/pattern_split.h"
#include <ctype.h>

enum { TEXT_MAX_BYTES = 128 << 10, DEPTH_MAX = 16 };

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

// These return the length of the item at `p`, or 0 if its syntax is not supported here.

static size_t escape_len(const char *p)
{
    if (p[1] == 'Q') {
        const char *end = strstr(p + 2, "\\E");
        return end && end > p + 2 ? (size_t)(end + 2 - p) : 0;
    }
    return p[1] != '\0' && (!isalnum((unsigned char)p[1]) || strchr("AbBdDsSwWxzZ", p[1])) ? 2 : 0;
}

static size_t class_len(const char *p)
{
    const size_t first = p[1] == '^' ? 2 : 1;
    size_t at = first;
    while (p[at] != ']' || at == first) {
        const size_t n = p[at] == '\\' ? escape_len(p + at) : p[at] != '\0' && p[at] != '[';
        if (n == 0) {
            return 0;
        }
        at += n;
    }
    return at + 1;
}

static size_t item_len(const char *p)
{
    if (*p == '(' && (p[1] == '?' || p[1] == '*')) {
        return starts_with(p, "(?:") || starts_with(p, "(?!") || starts_with(p, "(?=") ? 3 : 0;
    }
    return *p == '\\' ? escape_len(p) : *p == '[' ? class_len(p) : 1;
}

// Of the outermost bars in the middle half of the text, the one that is nearest to the middle. Or NULL.
static const char *find_bar(const char *text)
{
    const size_t len = strlen(text);
    const char *best = NULL;
    size_t depth = 0, best_rank = SIZE_MAX;
    for (size_t at = 0, n; at < len; at += n) {
        n = item_len(text + at);
        if (n == 0 || (text[at] == '(' && ++depth > DEPTH_MAX) || (text[at] == ')' && depth-- == 0)) {
            return NULL;
        }
        const size_t distance = at < len / 2 ? len / 2 - at : at - len / 2, rank = depth * len + distance;
        if (text[at] == '|' && distance <= len / 4 && rank < best_rank) {
            best = text + at;
            best_rank = rank;
        }
    }
    return best;
}

// The parenthesis that closes the group in which `p` lies, or the end of the text.
static const char *group_end(const char *p)
{
    for (size_t depth = 0; *p != '\0' && (*p != ')' || depth > 0); p += item_len(p)) {
        depth += *p == '(';
        depth -= *p == ')';
    }
    return p;
}

enum pattern_split pattern_split(const char *text, struct buf halves[2])
{
    const char *start = text + (starts_with(text, "(?i)") ? 4 : 0);
    const char *bar = strlen(text) <= TEXT_MAX_BYTES ? find_bar(start) : NULL;
    if (!bar) {
        return SPLIT_NONE;
    }
    const char *open[DEPTH_MAX];
    size_t depth = 0;
    for (const char *p = start; p < bar; p += item_len(p)) {
        if (*p == '(') {
            open[depth++] = p;
        } else if (*p == ')') {
            assert(depth > 0);
            depth--;
        }
    }
    const bool is_negated = depth > 0 && open[0] == start + 1 && starts_with(start, "^(?!");
    for (size_t i = 0; i < depth; i++) {
        const bool is_lookahead = open[i][1] == '?' && open[i][2] != ':';
        const char *end = group_end(open[i] + item_len(open[i]));
        if ((is_lookahead && !(is_negated && i == 0)) || *end == '\0' ||
            (end[1] != '\0' && strchr("?*+{", end[1]))) {
            return SPLIT_NONE;
        }
    }
    const char *first = depth > 0 ? open[depth - 1] + item_len(open[depth - 1]) : start;
    buf_bytes(&halves[0], text, (size_t)(bar - text));
    const char *rest = group_end(bar);
    buf_bytes(&halves[0], rest, strlen(rest) + 1);
    buf_bytes(&halves[1], text, (size_t)(first - text));
    buf_bytes(&halves[1], bar + 1, strlen(bar + 1) + 1);
    return is_negated ? SPLIT_BOTH : SPLIT_EITHER;
}
