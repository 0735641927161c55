// SPDX-License-Identifier: Apache-2.0
// The temporary file of a worker (spill_file.h).
#include "node/spill/spill_file.h"
#include "consensus/wal/disk.h"
#include "node/base/crc32c.h"
#include "node/base/minmax.h"
#include <stdio.h>

void spill_file_close(struct spill_file *f)
{
    if (f->handle) {
        f->config->disk->close(f->handle);
    }
    f->handle = NULL;
    f->bytes = 0;
}

// If a crash leaves the name behind, the next file takes it over.
static enum rc create(struct spill_file *f)
{
    struct disk *disk = f->config->disk;
    char name[32];
    snprintf(name, sizeof(name), "output-%u.tmp", f->config->worker);
    TRY(disk->open(disk, name, DISK_WRITE | DISK_CREATE, &f->handle));
    const enum rc rc = disk->unlink(disk, name);
    if (rc != RC_OK) {
        spill_file_close(f);
    }
    return rc;
}

enum rc spill_file_write(struct spill_file *f, struct spill_page *page, const uint8_t *bytes)
{
    const uint64_t at = (uint64_t)page->number * SPILL_PAGE_BYTES, end = at + SPILL_PAGE_BYTES;
    if (end > f->bytes && !f->config->may_grow(f->config->ctx, end)) {
        return RC_NO_SPACE;
    }
    if (!f->handle) {
        TRY(create(f));
    }
    page->crc = crc32c(0, bytes, SPILL_PAGE_BYTES);
    TRY(f->config->disk->writev(f->handle, &(struct iovec){(void *)bytes, SPILL_PAGE_BYTES}, 1, at));
    f->bytes = max_u64(f->bytes, end);
    return RC_OK;
}

enum rc spill_file_read(struct spill_file *f, struct spill_page page, uint8_t *to)
{
    assert(f->handle);
    size_t got;
    TRY(f->config->disk->read(f->handle, (uint64_t)page.number * SPILL_PAGE_BYTES, to, SPILL_PAGE_BYTES,
                              &got));
    return got == SPILL_PAGE_BYTES && crc32c(0, to, got) == page.crc ? RC_OK : RC_CORRUPT;
}
