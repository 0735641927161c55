// SPDX-License-Identifier: Apache-2.0
// The boot file holds the generation and a witness: either a hash of the kernel's boot id, or the mark of an
// orderly stop. The boot id is deliberately written without a sync, so that it shares the fate of the chunks
// if a volume loses its cache while the kernel keeps running.
#include "consensus/chunklog/chunk_boot.h"
#include "consensus/chunklog/chunk_files.h"
#include "node/base/crc32c.h"
#include "node/base/log.h"

#define BOOT_PATH CHUNK_ROOT "/boot"
enum { WITNESS_NONE = 0, WITNESS_STOPPED = 1 };

struct boot_disk {
    uint64_t generation;
    uint64_t witness;
    uint32_t version;
    uint32_t crc;  // Of the fields before it.
};

static uint32_t boot_crc(const struct boot_disk *b)
{
    return crc32c(0, b, offsetof(struct boot_disk, crc));
}

static enum rc boot_write(struct disk *disk, uint64_t generation, uint64_t witness, bool must_sync)
{
    struct boot_disk b = {.generation = generation, .witness = witness, .version = CHUNK_FILES_VERSION};
    b.crc = boot_crc(&b);
    struct disk_file *f;
    TRY(disk->open(disk, BOOT_PATH, DISK_WRITE | DISK_CREATE, &f));
    enum rc rc = chunk_file_write(disk, f, 0, span_of(&b, sizeof(b)));
    if (rc == RC_OK && must_sync) {
        rc = disk->sync(f);
    }
    disk->close(f);
    return rc;
}

static bool boot_read(struct disk *disk, struct boot_disk *out)
{
    struct disk_file *f;
    if (disk->open(disk, BOOT_PATH, DISK_READ, &f) != RC_OK) {
        return false;
    }
    const enum rc rc = chunk_file_read(disk, f, 0, out, sizeof(*out));
    disk->close(f);
    return rc == RC_OK && out->crc == boot_crc(out) && out->version == CHUNK_FILES_VERSION;
}

enum rc chunk_boot_create(struct disk *disk)
{
    bool exists;
    TRY(disk_has_file(disk, BOOT_PATH, &exists));
    if (!exists) {
        struct disk_file *f;
        TRY(disk->make_dir(disk, CHUNK_ROOT));
        TRY(disk->open(disk, BOOT_PATH, DISK_WRITE | DISK_CREATE, &f));
        disk->close(f);
    }
    return disk->sync_dir(disk, CHUNK_ROOT);
}

static enum rc boot_record(struct disk *disk, uint64_t generation, uint64_t witness)
{
    TRY(disk->make_dir(disk, CHUNK_ROOT));
    TRY(disk->sync_dir(disk, "."));
    TRY(boot_write(disk, generation, WITNESS_NONE, true));
    TRY(disk->sync_dir(disk, CHUNK_ROOT));
    return boot_write(disk, generation, witness, false);
}

uint64_t chunk_boot_begin(struct disk *disk, struct span boot_id, uint64_t random)
{
    const uint64_t fresh = random >> 1 | 1;  // Neither 0 nor CHUNK_GENERATION_SYNCED.
    const uint64_t witness =
        boot_id.len == 0 ? WITNESS_NONE : UINT64_C(1) << 32 | crc32c(0, boot_id.ptr, boot_id.len);
    struct boot_disk old;
    const bool has_survived = boot_read(disk, &old) && old.witness != WITNESS_NONE &&
                              (old.witness == WITNESS_STOPPED || old.witness == witness);
    const uint64_t generation = has_survived ? old.generation : fresh;
    const enum rc rc = boot_record(disk, generation, witness);
    if (rc != RC_OK) {
        log_warning("cannot write " BOOT_PATH ": %s; streams are checked as after a power loss", rc_text(rc));
        return fresh + 1;  // See chunk_generation_is_recorded.
    }
    return generation;
}

void chunk_boot_end(struct disk *disk, uint64_t generation)
{
    // After a failure the next start only assumes the worst.
    (void)!boot_write(disk, generation, WITNESS_STOPPED, true);
}
