// SPDX-License-Identifier: Apache-2.0
// The files of the web console (docs/reference/console.md), which are built into the program. Any thread.
#pragma once
#include "node/base/span.h"

struct console_file {
    const char *content_type;
    struct span content, gzipped;  // Valid for ever.
    const char *etag;              // A weak entity tag. It changes when any of the files does.
};

// `name` is a file's name without a folder, such as "index.html". Returns false if there is no such file.
bool console_file_find(const char *name, struct console_file *out);
