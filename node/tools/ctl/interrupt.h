// SPDX-License-Identifier: Apache-2.0
// Ctrl-C, SIGTERM and a hangup ask a long command to stop at its next safe point, so that it can say how far
// it has come, or undo what it has begun.
#pragma once

// The signal with the number `fatal_count`, counted from 1, ends the program at once.
void interrupt_catch(int fatal_count);
// For a command that the node stops by itself: the first signal prints the line, which must stay valid, and
// ends the program with EXIT_TEMPFAIL.
void interrupt_exit_with(const char *line);
// The line is printed if a signal ends the program. It must stay valid until it is replaced, or with NULL.
void interrupt_set_last_words(const char *line);
bool interrupt_is_pending(void);
void interrupt_dismiss(void);  // The signals so far have been acted on.
