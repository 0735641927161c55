// SPDX-License-Identifier: Apache-2.0
// The temporary file of a worker (spill_file.h).
#include "node/spill/spill_file.h"
#include "consensus/wal/disk.h"
#include "node/base/crc32c.h"
#include "node/base/minmax.h"
#include <stdio.h>
#include <stdlib.h>

enum { MOVED_PAGES_MAX = 16 };
static const uint32_t NONE = UINT32_MAX;

// The table grows as far as needed.
static uint32_t *entry(struct buf *table, uint32_t index)
{
    while (table->len / sizeof(uint32_t) <= index) {
        buf_u32(table, NONE);
    }
    return (uint32_t *)(void *)table->ptr + index;
}

static uint32_t slots_count(const struct spill_file *f)
{
    return (uint32_t)(f->numbers.len / sizeof(uint32_t));
}

static uint64_t offset_of(uint32_t slot)
{
    return (uint64_t)slot * SPILL_PAGE_BYTES;
}

// It is slots_count if all are in use.
static uint32_t first_free_slot(struct spill_file *f)
{
    while (f->dense_count < slots_count(f) && *entry(&f->numbers, f->dense_count) != NONE) {
        f->dense_count++;
    }
    return f->dense_count;
}

void spill_file_discard(struct spill_file *f, uint32_t number)
{
    uint32_t *slot = entry(&f->slots, number);
    if (*slot != NONE) {
        *entry(&f->numbers, *slot) = NONE;
        f->dense_count = min_u32(f->dense_count, *slot);
        *slot = NONE;
    }
    while (slots_count(f) > 0 && *entry(&f->numbers, slots_count(f) - 1) == NONE) {
        f->numbers.len -= sizeof(uint32_t);
    }
}

void spill_file_close(struct spill_file *f)
{
    if (f->handle) {
        f->config->disk->close(f->handle);
    }
    buf_deinit(&f->slots);
    buf_deinit(&f->numbers);
    *f = (struct spill_file){.config = f->config};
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

// The page gives up its former slot only if the write succeeds.
static enum rc write_to_free_slot(struct spill_file *f, uint32_t number, const uint8_t *bytes)
{
    const uint32_t slot = first_free_slot(f);
    const uint64_t at = offset_of(slot), end = at + SPILL_PAGE_BYTES;
    if (end > f->bytes && !f->config->may_grow(f->config->ctx, end)) {
        return RC_NO_SPACE;
    }
    if (!f->handle) {
        TRY(create(f));
    }
    TRY(f->config->disk->writev(f->handle, &(struct iovec){(void *)bytes, SPILL_PAGE_BYTES}, 1, at));
    f->bytes = max_u64(f->bytes, end);
    spill_file_discard(f, number);
    *entry(&f->slots, number) = slot;
    *entry(&f->numbers, slot) = number;
    return RC_OK;
}

enum rc spill_file_write(struct spill_file *f, struct spill_page *page, const uint8_t *bytes)
{
    spill_file_discard(f, page->number);
    page->crc = crc32c(0, bytes, SPILL_PAGE_BYTES);
    return write_to_free_slot(f, page->number, bytes);
}

static enum rc read_page(struct spill_file *f, uint32_t number, uint8_t *to)
{
    const uint32_t slot = *entry(&f->slots, number);
    assert(slot != NONE);
    size_t got;
    TRY(f->config->disk->read(f->handle, offset_of(slot), to, SPILL_PAGE_BYTES, &got));
    return got == SPILL_PAGE_BYTES ? RC_OK : RC_CORRUPT;
}

enum rc spill_file_read(struct spill_file *f, struct spill_page page, uint8_t *to)
{
    TRY(read_page(f, page.number, to));
    return crc32c(0, to, SPILL_PAGE_BYTES) == page.crc ? RC_OK : RC_CORRUPT;
}

static enum rc move_last_pages(struct spill_file *f, uint8_t *scratch)
{
    for (int moved = 0; first_free_slot(f) < slots_count(f); moved++) {
        if (moved == MOVED_PAGES_MAX) {
            return RC_PENDING;
        }
        const uint32_t number = *entry(&f->numbers, slots_count(f) - 1);
        TRY(read_page(f, number, scratch));
        TRY(write_to_free_slot(f, number, scratch));
    }
    return RC_OK;
}

enum rc spill_file_shrink(struct spill_file *f)
{
    uint8_t *scratch = mem_alloc(SPILL_PAGE_BYTES);
    const enum rc rc = move_last_pages(f, scratch);
    free(scratch);
    const uint64_t bytes = offset_of(slots_count(f));
    if (bytes < f->bytes) {
        TRY(f->config->disk->truncate(f->handle, bytes));
        f->bytes = bytes;
    }
    return rc;
}
