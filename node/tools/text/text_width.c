// SPDX-License-Identifier: Apache-2.0
#include "node/tools/text/text_width.h"
#include <assert.h>
#include <langinfo.h>
#include <locale.h>
#include <wchar.h>

void text_choose_locale(void)
{
    if (!setlocale(LC_CTYPE, "") || strcmp(nl_langinfo(CODESET), "UTF-8") != 0) {
        setlocale(LC_CTYPE, "C");  // This stays if the next is missing.
        setlocale(LC_CTYPE, "C.UTF-8");
    }
}

uint32_t text_take_character(struct span *text)
{
    const uint8_t first = text->ptr[0];
    const size_t len = first < 0x80 ? 1 : (size_t)__builtin_clz(~((uint32_t)first << 24));
    assert(len <= text->len);
    uint32_t code = len == 1 ? first : first & (0x7FU >> len);
    for (size_t i = 1; i < len; i++) {
        code = code << 6 | (text->ptr[i] & 0x3FU);
    }
    *text = span_of(text->ptr + len, text->len - len);
    return code;
}

uint32_t text_character_width(uint32_t code)
{
    const int width = wcwidth((wchar_t)code);
    return width < 0 ? 1 : (uint32_t)width;
}

uint32_t text_width(struct span text)
{
    uint32_t width = 0;
    while (text.len > 0) {
        width += text_character_width(text_take_character(&text));
    }
    return width;
}
