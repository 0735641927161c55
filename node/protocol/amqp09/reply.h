// SPDX-License-Identifier: Apache-2.0
// Reply codes (data-plane §1.5): their names, and whether they end the connection or only the channel.
#pragma once
#include "node/base/reply_code.h"
#include "node/base/span.h"
#include <stdio.h>

static inline const char *reply_name(uint16_t code)
{
    switch (code) {
#define REPLY_NAME(name, value, is_hard)                                                                     \
    case value:                                                                                              \
        return #name;
        REPLY_LIST(REPLY_NAME)
#undef REPLY_NAME
    default:
        return "INTERNAL_ERROR";
    }
}

// True: the connection ends. Unknown codes count as hard.
static inline bool reply_is_hard(uint16_t code)
{
    switch (code) {
#define REPLY_HARD(name, value, is_hard)                                                                     \
    case value:                                                                                              \
        return is_hard;
        REPLY_LIST(REPLY_HARD)
#undef REPLY_HARD
    default:
        return true;
    }
}

enum { REPLY_TEXT_BYTES = 255 };

// Writes "NAME - text" to `to`, which takes REPLY_TEXT_BYTES + 1. A longer text is cut between two characters,
// because some clients fail on a short string that is not valid UTF-8.
static inline struct span reply_text(char *to, uint16_t code, const char *text)
{
    char all[512];
    snprintf(all, sizeof(all), "%s - %s", reply_name(code), text);
    size_t len = strnlen(all, REPLY_TEXT_BYTES);
    for (int i = 0; i < 3 && (all[len] & 0xC0) == 0x80; i++) {
        len--;
    }
    memcpy(to, all, len);
    to[len] = 0;
    return span_of(to, len);
}
