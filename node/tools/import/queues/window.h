// SPDX-License-Identifier: Apache-2.0
// Reads a file of any size through a buffer, so that neighbouring reads cost one system call.
#pragma once
#include "node/base/reader.h"
#include "node/tools/import/files/import_dir.h"

enum { WINDOW_BYTES = 64 << 10 };

// All zeros is a closed window, which behaves like an empty file.
struct window {
    struct import_file file;
    struct buf bytes;
    uint64_t start;  // The offset of `bytes` in the file.
};

// Closes the previous file. Fails like import_file_open.
MUST_USE enum rc window_open(struct window *w, struct import_dir *dir, const char *path);
void window_close(struct window *w);
// The result is valid until the next call. It is shorter than `len` at the end of the file. An error is
// reported once, and the file then seems to end there.
struct span window_at(struct window *w, uint64_t offset, size_t len);
// Whether only zeros follow, which is what a power cut can leave of the last writes.
bool window_is_zero_from(struct window *w, uint64_t offset);
// Reads the number in a name such as "12.idx". Reports a name of another form.
MUST_USE bool window_file_number(struct import_dir *dir, const char *folder, const char *name, uint64_t *out);
