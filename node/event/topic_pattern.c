// SPDX-License-Identifier: Apache-2.0
// Only the latest "#" is ever tried again, so the work is at most the product of the two lengths.
#include "node/event/topic_pattern.h"

// Returns the word at `*at`, and moves that behind it. It is past the length after the last word.
static struct span next_word(struct span text, size_t *at)
{
    const size_t start = *at;
    while (*at < text.len && text.ptr[*at] != '.') {
        ++*at;
    }
    return span_of(text.ptr + start, (*at)++ - start);
}

bool topic_pattern_matches(struct span pattern, struct span key)
{
    size_t p = pattern.len == 0, k = key.len == 0;  // An empty text has no words.
    size_t after_hash = 0, skipped_to = 0;
    while (p <= pattern.len || k <= key.len) {
        const bool has_word = p <= pattern.len;
        const struct span word = has_word ? next_word(pattern, &p) : span_str("");
        if (span_equal(word, span_str("#"))) {
            after_hash = p;
            skipped_to = k;
            continue;
        }
        if (has_word && k <= key.len) {
            const struct span found = next_word(key, &k);
            if (span_equal(word, span_str("*")) || span_equal(word, found)) {
                continue;
            }
        }
        if (after_hash == 0 || skipped_to > key.len) {
            return false;
        }
        next_word(key, &skipped_to);
        p = after_hash;
        k = skipped_to;
    }
    return true;
}
