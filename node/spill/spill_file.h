// SPDX-License-Identifier: Apache-2.0
// One worker's temporary file, as numbered pages. It is created by the first write.
//
// Thread: the executor's, since every call may block.
#pragma once
#include "node/spill/spill.h"

struct spill_page {
    uint32_t number;  // Its place in the file.
    uint32_t crc;
};

struct spill_file {
    const struct spills_config *config;
    struct disk_file *handle;  // NULL while there is no file.
    uint64_t bytes;
};

// Writes SPILL_PAGE_BYTES, and sets the page's checksum.
MUST_USE enum rc spill_file_write(struct spill_file *f, struct spill_page *page, const uint8_t *bytes);
// Returns RC_CORRUPT if the bytes are not those that were written.
MUST_USE enum rc spill_file_read(struct spill_file *f, struct spill_page page, uint8_t *to);
void spill_file_close(struct spill_file *f);
