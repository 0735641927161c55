// SPDX-License-Identifier: Apache-2.0
// People run what is suggested. The nearest name is good enough for a harmless command, but declare_queue is
// close to delete_queue, get_policy to set_policy, and top to stop. So a destructive command must pass the
// stricter test of is_certain().
#include "node/tools/ctl/suggestion.h"
#include "node/base/edit_distance.h"
#include "node/base/minmax.h"
#include "node/mgmt/table.h"
#include <ctype.h>
#include <stdlib.h>

enum {
    TYPED_BYTES_MAX = 80,      // Longer than every command.
    SHORT_WORD_BYTES = 5,      // One mistake in a word up to this length often makes another word.
    CERTAIN_MISTAKES_MAX = 2,  // In the name of a destructive command.
    CERTAIN_LEAD = 2,          // It must be nearer than other commands by this many mistakes.
    FAR_MISTAKES = CERTAIN_MISTAKES_MAX + CERTAIN_LEAD,
    FRAGMENT_BYTES_MIN = 4  // A shorter part of a name says too little.
};

struct match {
    const struct mgmt_op *op;
    size_t mistakes;
};

struct matches {
    struct match nearest, second;
    struct match harmless;             // The nearest of the harmless commands.
    const struct mgmt_op *containing;  // The shortest harmless command of which the word is a part.
};

// The edit distance, in which one swap of two neighbours counts as a single mistake. `word` is restored.
static size_t count_mistakes(char *word, const char *name)
{
    size_t count = edit_distance(span_str(word), span_str(name));
    for (size_t i = 0; word[i] != '\0' && word[i + 1] != '\0'; i++) {
        const char left = word[i], right = word[i + 1];
        const char swapped[] = {right, left, '\0'};
        if (!strstr(name, swapped)) {
            continue;
        }
        word[i] = right;
        word[i + 1] = left;
        count = min_size(count, 1 + edit_distance(span_str(word), span_str(name)));
        word[i] = left;
        word[i + 1] = right;
    }
    return count;
}

static void consider(struct matches *m, char *word, const struct mgmt_op *op)
{
    const bool is_harmless = !mgmt_op_is_destructive(op);
    const bool is_shortest = !m->containing || strlen(op->name) < strlen(m->containing->name);
    if (is_harmless && is_shortest && strlen(word) >= FRAGMENT_BYTES_MIN && strstr(op->name, word)) {
        m->containing = op;
    }
    // Each byte by which the lengths differ is a mistake, so most names need no closer look.
    const size_t gap = (size_t)abs((int)strlen(word) - (int)strlen(op->name));
    if (gap >= (is_harmless ? max_size(m->harmless.mistakes, FAR_MISTAKES) : FAR_MISTAKES)) {
        return;
    }
    const struct match match = {op, count_mistakes(word, op->name)};
    if (match.mistakes < m->nearest.mistakes) {
        m->second = m->nearest;
        m->nearest = match;
    } else if (match.mistakes < m->second.mistakes) {
        m->second = match;
    }
    if (is_harmless && match.mistakes < m->harmless.mistakes) {
        m->harmless = match;
    }
}

static bool is_certain(const struct matches *m, const char *word)
{
    const char *name = m->nearest.op->name;
    const size_t mistakes = m->nearest.mistakes;
    if (mistakes == 0) {
        return true;
    }
    if (m->harmless.op && m->harmless.mistakes < mistakes + CERTAIN_LEAD) {
        return false;
    }
    const bool has_same_action = strncmp(word, name, strcspn(name, "_") + 1) == 0;  // Such as "delete_".
    if (has_same_action) {
        return mistakes <= CERTAIN_MISTAKES_MAX && m->second.mistakes > mistakes;
    }
    return mistakes == 1 && m->second.mistakes >= mistakes + CERTAIN_LEAD && word[0] == name[0] &&
           strlen(word) > SHORT_WORD_BYTES;
}

const char *suggestion_for(const char *typed)
{
    char word[TYPED_BYTES_MAX + 1] = "";
    if (strlen(typed) > TYPED_BYTES_MAX) {
        return NULL;
    }
    for (size_t i = 0; typed[i] != '\0'; i++) {
        word[i] = typed[i] == '-' ? '_' : (char)tolower((unsigned char)typed[i]);
    }
    struct matches m = {
        .nearest.mistakes = SIZE_MAX, .second.mistakes = SIZE_MAX, .harmless.mistakes = strlen(word) / 3 + 2};
    const struct mgmt_subject *subject;
    for (size_t i = 0; (subject = mgmt_subject_at(i)); i++) {
        for (size_t k = 0; subject->title && k < subject->count; k++) {
            if (!(subject->ops[k].flags & MGMT_INTERNAL)) {
                consider(&m, word, &subject->ops[k]);
            }
        }
    }
    if (m.nearest.op && is_certain(&m, word)) {
        return m.nearest.op->name;
    }
    const struct mgmt_op *op = m.harmless.op ? m.harmless.op : m.containing;
    return op ? op->name : NULL;
}
