// SPDX-License-Identifier: Apache-2.0
#include "node/tools/ctl/password_prompt.h"
#include "node/base/byte_order_mark.h"
#include <stdio_ext.h>
#include <stdlib.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

json_t *password_prompt(FILE *from, bool *is_empty)
{
    return password_prompt_as(from, "Password: ", is_empty);
}

json_t *password_prompt_as(FILE *from, const char *question, bool *is_empty)
{
    struct termios before;
    const bool is_terminal = tcgetattr(fileno(from), &before) == 0;
    if (is_terminal) {
        struct termios quiet = before;
        quiet.c_lflag = (quiet.c_lflag & ~(tcflag_t)ECHO) | ECHONL;
        tcsetattr(fileno(from), TCSANOW, &quiet);
        // A terminal that was opened for writing gets the question even if standard error is redirected.
        const bool is_writable = from != stdin && __fwritable(from);
        dprintf(is_writable ? fileno(from) : STDERR_FILENO, "%s", question);
    }
    char *line = NULL;
    size_t capacity = 0;
    const ssize_t n = getline(&line, &capacity, from);
    if (is_terminal) {
        tcsetattr(fileno(from), TCSANOW, &before);
    }
    *is_empty = n <= 0;
    json_t *password = NULL;
    if (n > 0 && strlen(line) == (size_t)n) {
        const char *text = (const char *)byte_order_mark_skip(span_str(line)).ptr;
        password = json_stringn(text, strcspn(text, "\r\n"));
    }
    free(line);
    return password;
}
