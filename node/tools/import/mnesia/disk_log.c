// SPDX-License-Identifier: Apache-2.0
// Reads a disk_log file (disk_log.h).
//
// The file is a magic number, a mark that says whether it was closed, and items. An item is its length,
// another magic number and a term. A large item has the MD5 of its length before the term. No term has a
// checksum.
#include "node/tools/import/mnesia/disk_log.h"
#include "node/base/reader.h"
#include <openssl/evp.h>

enum {
    FILE_MAGIC = 0x01020304,
    MARK_OPEN = 0x06070809,
    MARK_CLOSED = 0x63584d0b,
    ITEM_MAGIC = 0x62574c41,
    HEAD_BYTES = 8,  // Of the file, and of an item.
    LARGE_ITEM_BYTES = 65528,
    MD5_BYTES = 16,
};

struct log_reader {
    struct import_file file;
    enum disk_log_tail tail;
    uint64_t offset;  // Of the next item.
    struct buf bytes;
    struct term_arena arena;
};

static bool has_digest_of(struct reader *r, uint32_t len)
{
    const uint32_t stored = __builtin_bswap32(len);
    uint8_t digest[MD5_BYTES];
    return EVP_Digest(&stored, sizeof(stored), digest, NULL, EVP_md5(), NULL) &&
           span_equal(reader_span(r, MD5_BYTES), span_of(digest, MD5_BYTES));
}

// RC_MORE if the file ends within the item, and RC_MALFORMED or RC_TOO_LARGE if it does not decode.
static enum rc read_item(struct log_reader *log, const struct term **item)
{
    const uint64_t left = log->file.size - log->offset;
    if (left < HEAD_BYTES) {
        return RC_MORE;
    }
    TRY(import_file_read(&log->file, log->offset, HEAD_BYTES, &log->bytes));
    struct reader r = reader_of(buf_span(&log->bytes));
    const uint32_t len = reader_u32be(&r);
    if (reader_u32be(&r) != ITEM_MAGIC) {
        return RC_MALFORMED;
    }
    if (len > DISK_LOG_ITEM_BYTES_MAX) {
        return RC_TOO_LARGE;
    }
    const size_t stored = len + (len >= LARGE_ITEM_BYTES ? MD5_BYTES : 0);
    if (stored > left - HEAD_BYTES) {
        return RC_MORE;
    }
    TRY(import_file_read(&log->file, log->offset + HEAD_BYTES, stored, &log->bytes));
    r = reader_of(buf_span(&log->bytes));
    if (stored > len && !has_digest_of(&r, len)) {
        return RC_MALFORMED;
    }
    term_arena_reset(&log->arena);
    TRY(term_decode(&log->arena, reader_span(&r, len), item));
    log->offset += HEAD_BYTES + stored;
    return RC_OK;
}

// A crash cuts the last item short, or leaves zeros in place of its end. If another item follows, or the term
// is complete, then the length is what is wrong.
static bool is_torn(struct log_reader *log, bool is_short)
{
    struct reader r = reader_of(buf_span(&log->bytes));
    reader_take(&r, HEAD_BYTES);
    const struct span rest = reader_span(&r, reader_left(&r));
    if (rest.len == 0) {
        return true;
    }
    const uint32_t magic = __builtin_bswap32(ITEM_MAGIC);
    const struct term *whole;
    if (memmem(rest.ptr, rest.len, &magic, sizeof(magic)) ||
        term_decode(&log->arena, rest, &whole) == RC_OK) {
        return false;
    }
    return is_short || rest.ptr[rest.len - 1] == 0;
}

static enum rc end_early(struct log_reader *log, enum rc why)
{
    struct import_file *file = &log->file;
    const uint64_t left = file->size - log->offset;
    if (log->tail != DISK_LOG_WHOLE && left <= DISK_LOG_ITEM_BYTES_MAX) {
        TRY(import_file_read(file, log->offset, (size_t)left, &log->bytes));
        if (is_torn(log, why == RC_MORE)) {
            if (log->tail == DISK_LOG_TORN_NOTED && left > 0) {
                import_note(file->dir, file->path, log->offset,
                            "the last record is incomplete, and is dropped");
            }
            return RC_OK;
        }
    }
    return import_damage(file->dir, file->path, log->offset, "a record cannot be read: %s",
                         why == RC_MORE ? "it goes beyond the end of the file" : rc_text(why));
}

static enum rc read_items(struct log_reader *log, const char *path, disk_log_fn *visit, void *ctx)
{
    if (log->file.size < HEAD_BYTES) {
        return end_early(log, RC_MORE);
    }
    TRY(import_file_read(&log->file, 0, HEAD_BYTES, &log->bytes));
    struct reader r = reader_of(buf_span(&log->bytes));
    const uint32_t magic = reader_u32be(&r), mark = reader_u32be(&r);
    if (magic != FILE_MAGIC || (mark != MARK_OPEN && mark != MARK_CLOSED)) {
        return import_damage(log->file.dir, path, 0, "it does not start like a file of Mnesia");
    }
    if (mark == MARK_CLOSED) {
        log->tail = DISK_LOG_WHOLE;
    }
    log->offset = HEAD_BYTES;
    while (log->offset < log->file.size) {
        const struct import_place place = {path, log->offset};
        const struct term *item = NULL;
        const enum rc rc = read_item(log, &item);
        if (rc == RC_MORE || rc == RC_MALFORMED || rc == RC_TOO_LARGE) {
            return end_early(log, rc);
        }
        TRY(rc);
        if (!term_is_atom(term_at(item, 0), "log_header")) {
            TRY(visit(ctx, item, place));
        }
    }
    return RC_OK;
}

enum rc disk_log_read(struct import_dir *dir, const char *path, enum disk_log_tail tail, disk_log_fn *visit,
                      void *ctx)
{
    struct log_reader log = {.tail = tail};
    TRY(import_file_open(dir, path, &log.file));
    const enum rc rc = read_items(&log, path, visit, ctx);
    import_file_close(&log.file);
    buf_deinit(&log.bytes);
    term_arena_deinit(&log.arena);
    return rc;
}
