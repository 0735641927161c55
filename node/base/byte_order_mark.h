// SPDX-License-Identifier: Apache-2.0
// The byte order mark, with which Windows programs begin a text file. Any thread.
#pragma once
#include "node/base/span.h"

#define BYTE_ORDER_MARK "\xEF\xBB\xBF"  // In UTF-8.

// The text without the marks at its start. There can be several, if a program has kept one and added its own.
static inline struct span byte_order_mark_skip(struct span text)
{
    const size_t len = sizeof(BYTE_ORDER_MARK) - 1;
    while (span_starts_with(text, BYTE_ORDER_MARK)) {
        text = span_of(text.ptr + len, text.len - len);
    }
    return text;
}

// Whether the text begins with the mark of UTF-16, in either byte order.
static inline bool byte_order_mark_is_utf16(struct span text)
{
    return span_starts_with(text, "\xFF\xFE") || span_starts_with(text, "\xFE\xFF");
}
