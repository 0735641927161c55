// SPDX-License-Identifier: Apache-2.0
// The entries in Ra's WAL and segments (ra_files.h). Numbers are big-endian, and a checksum of 0 means none.
//
// A WAL is "RAWA", the byte 1 and records. A record has a writer's number in the low 22 of 24 bits. Unless
// bit 22 is set, the writer's name follows. Then come an Adler-32, a length, the index, the Raft term and the
// entry, of which the checksum covers the last three. Zeros may fill the rest of the file.
//
// A segment is "RASG", a version, a number of slots, the slots and the entries. A slot has an index, a Raft
// term, an offset, a length and a CRC-32.
#include "node/base/map.h"
#include "node/base/minmax.h"
#include "node/base/reader.h"
#include "node/tools/import/ra/ra_files.h"
#include <zlib.h>

enum {
    WAL_HEAD_BYTES = 5,
    WAL_KNOWN_WRITER = 1 << 22,
    WAL_POSITION_BYTES = 16,                                           // The index and the Raft term.
    WAL_RECORD_HEAD_BYTES_MAX = 3 + 2 + 255 + 8 + WAL_POSITION_BYTES,  // A writer's name is that of a folder.
    SEGMENT_HEAD_BYTES = 8,
    CHUNK_BYTES = 1 << 20,
};

struct entry_reader {
    struct import_file file;
    ra_entry_fn *visit;
    void *ctx;
    struct buf head, chunk;
    struct map writers;  // Their names as terms, by their numbers.
    struct term_arena names;
};

struct wal_record {
    uint64_t start;
    const struct term *writer;  // NULL if its number is unknown.
    uint32_t checksum;
    uLong position_checksum;  // Of the index and the Raft term alone.
    struct ra_entry entry;
};

static enum rc damaged(const struct import_file *file, uint64_t offset, const char *text)
{
    return import_damage(file->dir, file->path, offset, "%s", text);
}

static enum rc read_chunk(struct entry_reader *e, uint64_t offset, uint64_t end)
{
    return import_file_read(&e->file, offset, (size_t)min_u64(end - offset, CHUNK_BYTES), &e->chunk);
}

static enum rc torn(struct entry_reader *e, uint64_t offset)
{
    import_note(e->file.dir, e->file.path, offset, "the last record is incomplete, and is dropped");
    return RC_OK;
}

// The record at `start` is damaged if anything but zeros follows `offset`.
static enum rc expect_zeros(struct entry_reader *e, uint64_t start, uint64_t offset, const char *otherwise)
{
    for (; offset < e->file.size; offset += e->chunk.len) {
        TRY(read_chunk(e, offset, e->file.size));
        if (e->chunk.ptr[0] != 0 || memcmp(e->chunk.ptr, &e->chunk.ptr[1], e->chunk.len - 1) != 0) {
            return damaged(&e->file, start, otherwise);
        }
    }
    return RC_OK;
}

// A record that goes beyond the end is torn, unless its checksum fits a shorter entry.
static enum rc end_with_long_record(struct entry_reader *e, const struct wal_record *record)
{
    TRY(read_chunk(e, record->entry.offset, e->file.size));
    if (!record->writer || (e->chunk.len > 0 && e->chunk.ptr[0] != 131 && e->chunk.ptr[0] != 0)) {
        return damaged(&e->file, record->start, "a record's header is invalid");
    }
    uLong sum = record->position_checksum;
    for (size_t i = 0; i < e->chunk.len; i++) {
        sum = adler32(sum, &e->chunk.ptr[i], 1);
        if (sum == record->checksum) {
            return damaged(&e->file, record->start, "a record has a wrong length");
        }
    }
    return torn(e, record->start);
}

static bool parse_wal_head(struct entry_reader *e, struct wal_record *record)
{
    struct reader r = reader_of(buf_span(&e->head));
    uint32_t bits = (uint32_t)reader_u8(&r) << 16;
    bits |= reader_u16be(&r);
    const uint32_t number = bits % WAL_KNOWN_WRITER;
    if (!(bits & WAL_KNOWN_WRITER)) {
        const struct span uid = reader_span(&r, reader_u16be(&r));
        const struct term name = {.type = TERM_BINARY, .count = (uint32_t)uid.len, .bytes = uid.ptr};
        if (uid.len > 0) {
            map_put(&e->writers, number, (void *)term_copy(&e->names, &name));
        }
    }
    record->writer = map_get(&e->writers, number);
    record->checksum = reader_u32be(&r);
    record->entry.len = reader_u32be(&r);
    struct reader position = reader_of(reader_span(&r, WAL_POSITION_BYTES));
    record->position_checksum = adler32_z(1, position.ptr, position.len);
    record->entry.index = reader_u64be(&position);
    record->entry.raft_term = reader_u64be(&position);
    record->entry.offset = record->start + r.pos;
    return !r.is_bad;
}

// Sets `next` to the offset of the next record, or to the file's size.
static enum rc read_wal_record(struct entry_reader *e, uint64_t start, uint64_t *next)
{
    const uint64_t size = e->file.size;
    struct wal_record record = {.start = start};
    *next = size;
    TRY(import_file_read(&e->file, start, (size_t)min_u64(size - start, WAL_RECORD_HEAD_BYTES_MAX),
                         &e->head));
    if (!parse_wal_head(e, &record)) {
        return start + e->head.len == size ? torn(e, start)
                                           : damaged(&e->file, start, "a record's header is invalid");
    }
    const uint64_t end = record.entry.offset + record.entry.len;
    if (record.entry.len == 0) {
        return expect_zeros(e, start, end, "a record is empty");
    }
    if (end > size) {
        return end_with_long_record(e, &record);
    }
    uLong sum = record.position_checksum;
    for (uint64_t offset = record.entry.offset; offset < end; offset += e->chunk.len) {
        TRY(read_chunk(e, offset, end));
        sum = adler32_z(sum, e->chunk.ptr, e->chunk.len);
    }
    if (record.checksum != 0 && record.checksum != sum) {
        TRY(expect_zeros(e, start, end, "a record has a wrong checksum"));
        return torn(e, start);
    }
    if (!record.writer) {
        return damaged(&e->file, start, "a record is of an unknown writer");
    }
    *next = end;
    return e->visit(e->ctx, &e->file, term_bytes(record.writer), &record.entry);
}

static enum rc read_wal(struct entry_reader *e)
{
    TRY(import_file_read(&e->file, 0, WAL_HEAD_BYTES, &e->head));
    if (!span_equal(buf_span(&e->head), span_str("RAWA\1"))) {
        return damaged(&e->file, 0, "it does not start like a WAL of version 1");
    }
    for (uint64_t offset = WAL_HEAD_BYTES; offset < e->file.size;) {
        TRY(read_wal_record(e, offset, &offset));
    }
    return RC_OK;
}

static enum rc read_segment(struct entry_reader *e)
{
    TRY(import_file_read(&e->file, 0, SEGMENT_HEAD_BYTES, &e->head));
    struct reader r = reader_of(buf_span(&e->head));
    const struct span magic = reader_span(&r, 4);
    const uint16_t version = reader_u16be(&r), slots = reader_u16be(&r);
    if (!span_equal(magic, span_str("RASG")) || version < 1 || version > 2) {
        return damaged(&e->file, 0, "it does not start like a segment of version 1 or 2");
    }
    const size_t slot_bytes = version == 1 ? 28 : 32;
    const size_t len = (size_t)min_u64(slots * slot_bytes, e->file.size - SEGMENT_HEAD_BYTES);
    TRY(import_file_read(&e->file, SEGMENT_HEAD_BYTES, len, &e->head));
    for (r = reader_of(buf_span(&e->head)); reader_left(&r) >= slot_bytes;) {
        struct ra_entry entry = {.index = reader_u64be(&r)};
        entry.raft_term = reader_u64be(&r);
        entry.offset = version == 1 ? reader_u32be(&r) : reader_u64be(&r);
        entry.len = reader_u32be(&r);
        entry.crc = reader_u32be(&r);
        if (entry.offset != 0 || entry.len != 0) {
            TRY(e->visit(e->ctx, &e->file, span_str(""), &entry));
        }
    }
    return RC_OK;
}

static enum rc read_files(struct import_dir *dir, const char *folder, bool is_wal, ra_entry_fn *visit,
                          void *ctx)
{
    struct import_names names;
    enum rc rc = import_dir_list(dir, folder, is_wal ? ".wal" : ".segment", &names);
    if (rc == RC_OK && is_wal && names.count == 0) {
        rc = import_error(dir, folder,
                          "it has no .wal file; if raft.wal_data_dir is set, copy the files from there");
    }
    for (size_t i = 0; rc == RC_OK && i < names.count; i++) {
        struct entry_reader e = {.visit = visit, .ctx = ctx};
        map_init_u64(&e.writers);
        rc = import_file_open(dir, import_path(folder, "%s", names.items[i]).text, &e.file);
        if (rc == RC_OK && e.file.size > 0) {  // A crash may follow a file's creation.
            rc = is_wal ? read_wal(&e) : read_segment(&e);
        }
        import_file_close(&e.file);
        buf_deinit(&e.head);
        buf_deinit(&e.chunk);
        map_deinit(&e.writers);
        term_arena_deinit(&e.names);
    }
    import_names_deinit(&names);
    return rc;
}

enum rc ra_each_wal_entry(struct import_dir *dir, const char *system, ra_entry_fn *visit, void *ctx)
{
    return read_files(dir, system, true, visit, ctx);
}

enum rc ra_each_segment_entry(struct import_dir *dir, const char *folder, ra_entry_fn *visit, void *ctx)
{
    return read_files(dir, folder, false, visit, ctx);
}

enum rc ra_entry_decode(struct import_file *file, const struct ra_entry *entry, struct ra_decoded *out)
{
    if (entry->len > RA_BYTES_MAX) {
        return damaged(file, entry->offset, "an entry is larger than the limit");
    }
    TRY(import_file_read(file, entry->offset, entry->len, &out->bytes));
    if (entry->crc != 0 && entry->crc != crc32_z(0, out->bytes.ptr, out->bytes.len)) {
        return damaged(file, entry->offset, "an entry has a wrong checksum");
    }
    term_arena_reset(&out->arena);
    const enum rc rc = term_decode(&out->arena, buf_span(&out->bytes), &out->term);
    if (rc != RC_OK) {
        return import_damage(file->dir, file->path, entry->offset, "an entry cannot be read: %s",
                             rc_text(rc));
    }
    return RC_OK;
}

void ra_decoded_deinit(struct ra_decoded *decoded)
{
    buf_deinit(&decoded->bytes);
    term_arena_deinit(&decoded->arena);
}
