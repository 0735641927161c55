// SPDX-License-Identifier: Apache-2.0
// Checks the parts of an LMDB file that the checksums of rows do not cover: the list of free pages, the
// headers of pages and the keys of branches. Reading does not notice most damage there, but the next write
// may then go over a page that is in use, or far beyond the end of the file. LMDB has no such check of its
// own. Thread: any, while nothing writes to the file.
#pragma once

enum lmdb_file_state {
    LMDB_FILE_INTACT,
    LMDB_FILE_DAMAGED,
    LMDB_FILE_OVERSIZED,  // It is damaged, and may ask for a map that is far larger than itself.
    LMDB_FILE_STALE,  // Its root is a free page, so rows that look intact may be those of any earlier time.
};

// Returns 0 or an errno. A file with another data version than 1 counts as intact.
int kv_lmdb_check_pages(const char *path, enum lmdb_file_state *state);
