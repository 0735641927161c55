// SPDX-License-Identifier: Apache-2.0
// Widths in the columns of a terminal, where a Chinese character takes two and an accent none.
// Texts must be valid UTF-8.
#pragma once
#include "node/base/span.h"

// Gives the process a locale with UTF-8, which all output has, whatever the user's locale is. Call it before
// measuring, while no other thread runs. On a system without such a locale, only ASCII has a known width.
void text_choose_locale(void);
// Takes the first character off a text that is not empty, and returns its code point.
uint32_t text_take_character(struct span *text);
// A character whose width is not known counts as one column.
uint32_t text_character_width(uint32_t code);
uint32_t text_width(struct span text);
