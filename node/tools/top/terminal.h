// SPDX-License-Identifier: Apache-2.0
// The terminal, through ncurses. Only terminal.c knows that library. Main thread.
#pragma once
#include "node/tools/top/screen.h"

enum terminal_event { TERMINAL_IDLE, TERMINAL_KEY, TERMINAL_RESIZED, TERMINAL_ENDED };

// The width of standard output, or 0 if that is no terminal.
uint32_t terminal_output_width(void);

// Takes over the screen. Returns false, with nothing changed, unless both standard input and output are a
// terminal that can move its cursor. From here on, every signal that ends the program restores the terminal.
MUST_USE bool terminal_open(void);
void terminal_close(void);
void terminal_size(uint32_t *width, uint32_t *height);
void terminal_draw(const struct screen *s);
// Waits for at most `timeout_ms`. A key is one of view.h. The end is a signal, or the loss of the terminal.
enum terminal_event terminal_wait(uint32_t timeout_ms, uint32_t *key);
