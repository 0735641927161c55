// SPDX-License-Identifier: Apache-2.0
// Everything that warrenctl derives from the table of operations for a reader. Each function appends to
// `out`.
#pragma once
#include "node/mgmt/table.h"

void help_overview(struct buf *out, const char *program);
void help_usage_line(struct buf *out, const char *program, const struct mgmt_op *op);
void help_verb(struct buf *out, const char *program, const struct mgmt_op *op);
// The verb reference of docs/reference/cli.md.
void help_reference(struct buf *out);
// The verb that a mistyped one most likely means, or NULL.
const char *help_suggestion(const char *typed);

// The words that can follow `words`, one per line. The last of `words` is the one being typed.
void help_complete(struct buf *out, const char *const *words, size_t count);
// The script that sets completion up in a shell. Returns false for a shell other than bash, zsh and fish.
bool help_completion_script(struct buf *out, const char *shell, const char *program);
