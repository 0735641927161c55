// SPDX-License-Identifier: Apache-2.0
// One worker's temporary file, as numbered pages. It is created by the first write. A page keeps its number
// when it moves to another slot, so the file can shrink without the knowledge of those who use it.
//
// Thread: the executor's, since every call may block.
#pragma once
#include "node/spill/spill.h"

struct spill_page {
    uint32_t number;
    uint32_t crc;
};

struct spill_file {
    const struct spills_config *config;
    struct disk_file *handle;  // NULL while there is no file.
    uint64_t bytes;
    struct buf slots;      // The slot of each page number, as uint32_t.
    struct buf numbers;    // The reverse.
    uint32_t dense_count;  // So many slots at the start are known to be in use.
};

// Writes SPILL_PAGE_BYTES, and sets the page's checksum.
MUST_USE enum rc spill_file_write(struct spill_file *f, struct spill_page *page, const uint8_t *bytes);
// Returns RC_CORRUPT if the bytes are not those that were written.
MUST_USE enum rc spill_file_read(struct spill_file *f, struct spill_page page, uint8_t *to);
// The page's content is no longer needed. It need not have been written.
void spill_file_discard(struct spill_file *f, uint32_t number);
// Moves a few pages into the slots of discarded ones, and truncates the file. RC_PENDING: there are more.
MUST_USE enum rc spill_file_shrink(struct spill_file *f);
void spill_file_close(struct spill_file *f);
