// SPDX-License-Identifier: Apache-2.0
#include "node/base/decimal.h"
#include <assert.h>

size_t decimal_digits(struct span text)
{
    size_t count = 0;
    while (count < text.len && text.ptr[count] >= '0' && text.ptr[count] <= '9') {
        count++;
    }
    return count;
}

static bool is_number(struct span text)
{
    return text.len > 0 && decimal_digits(text) == text.len;
}

bool decimal_parse(struct span text, uint64_t max, uint64_t *out)
{
    *out = 0;
    if (!is_number(text)) {
        return false;
    }
    for (size_t i = 0; i < text.len; i++) {
        const uint64_t digit = (uint64_t)text.ptr[i] - '0';
        if (digit > max || *out > (max - digit) / 10) {
            return false;
        }
        *out = *out * 10 + digit;
    }
    return true;
}

bool decimal_parse_capped(struct span text, uint64_t max, uint64_t *out)
{
    if (decimal_parse(text, max, out)) {
        return true;
    }
    *out = max;
    return is_number(text);
}

bool decimal_parse_signed_capped(struct span text, int64_t max, int64_t *out)
{
    assert(max >= 0);
    const bool is_negative = span_starts_with(text, "-");
    if (is_negative || span_starts_with(text, "+")) {
        text = span_of(text.ptr + 1, text.len - 1);
    }
    uint64_t size = 0;
    if (!decimal_parse_capped(text, (uint64_t)max, &size)) {
        return false;
    }
    *out = is_negative ? -(int64_t)size : (int64_t)size;
    return true;
}
