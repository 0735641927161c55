// SPDX-License-Identifier: Apache-2.0
// Loads a shared library when it is first needed, so that a process that never uses it pays no memory and no
// start time for it. A library stays loaded. Any thread; loading reads files and takes milliseconds.
//
// The caller lists the functions that it uses, and gets a table with the types of the library's header:
//
//     #define FUNCTIONS(X) X(curl_easy_init) X(curl_easy_cleanup)
//     struct curl { FUNCTIONS(LIBRARY_FIELD) };
//     static const char *const names[] = {FUNCTIONS(LIBRARY_NAME) NULL};
#pragma once
#include "node/base/buf.h"

// NOLINTNEXTLINE(bugprone-macro-parentheses)
#define LIBRARY_FIELD(name) __typeof__(name) *name;
#define LIBRARY_NAME(name) #name,

// Fills `table` with one pointer for each of `names`, from the first of `files` that loads. Both lists end
// with NULL. The functions may also be those of a library that it needs. On failure it appends the reason to
// `error`.
MUST_USE bool library_load(const char *const *files, const char *const *names, void *table,
                           struct buf *error);
