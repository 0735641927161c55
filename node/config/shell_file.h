// SPDX-License-Identifier: Apache-2.0
// Reads the assignments in a shell file such as rabbitmq-env.conf, without running anything. Any thread.
#pragma once
#include "node/base/buf.h"

// A file beyond one of these limits is an error.
enum { SHELL_VARIABLES_MAX = 1000, SHELL_VALUE_BYTES_MAX = 1 << 16 };

struct shell_variable {
    char *name;
    // With $NAME, ${NAME}, ${NAME:-WORD}, $(hostname) and $(hostname -s) replaced. NULL if only a shell can
    // work it out, as with any other command.
    char *value;
    uint32_t line;
    bool is_exported;
    bool is_referred_to;  // By a later assignment.
};

struct shell_file {
    struct shell_variable *variables;  // In the file's order. A name may be repeated.
    uint32_t count;
    const char *error;  // A constant that never quotes the file, or NULL.
    uint32_t error_line;
};

// `environment` has "NAME=value" strings up to a NULL, and may be NULL. Any command other than an assignment,
// `export` or `ulimit` is an error. Call shell_file_deinit in either case.
MUST_USE bool shell_file_parse(struct shell_file *f, struct span text, char *const *environment,
                               const char *host);
void shell_file_deinit(struct shell_file *f);
