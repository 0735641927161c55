// SPDX-License-Identifier: Apache-2.0
// A file (N.rdq) is a run of records: a length, an id, a term and the byte 255. Compaction leaves holes,
// parts of old records and second copies between them, and a body may itself look like records.
//
// So the scan trusts no length. It notes every place that looks like the start of a record, and a record is
// checked only when an index asks for its id.
#include "node/tools/import/queues/shared_store.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/tools/import/queues/id_table.h"
#include <stdlib.h>

enum { LENGTH_BYTES = 8, HEAD_BYTES = LENGTH_BYTES + RABBIT_ID_BYTES, END_MARK = 255 };
enum { SCAN_BYTES = 256 << 10 };
// A value in the table has the file's place in `names` above its offset.
enum { OFFSET_BITS = 40 };

struct shared_store {
    struct reading *reading;
    struct import_path folder;
    struct import_names names;
    struct id_table *table;
    struct import_file file;  // The one that was read last.
    size_t file_index;
    struct import_path found_path;
    struct buf candidates, record;
    // The record behind the last one that was found in `file`. A queue usually wants it next.
    uint64_t next_at;  // 0 if there is none.
    uint8_t next_head[HEAD_BYTES];
};

static uint64_t hash_of(struct span id)
{
    return hash_u64(hash_bytes(id));
}

static bool select_file(struct shared_store *s, size_t index)
{
    if (s->file.path && s->file_index == index) {
        return true;
    }
    import_file_close(&s->file);
    s->file_index = index;
    const struct import_path path = import_path(s->folder.text, "%s", s->names.items[index]);
    return import_file_open(s->reading->dir, path.text, &s->file) == RC_OK;
}

// Returns where the record claims to end.
static uint64_t note_record(struct shared_store *s, uint64_t at, struct span head)
{
    struct reader r = reader_of(head);
    const uint64_t len = reader_u64be(&r);
    id_table_add(s->table, hash_of(reader_span(&r, RABBIT_ID_BYTES)),
                 (uint64_t)s->file_index << OFFSET_BITS | at);
    return at + LENGTH_BYTES + len + 1;
}

// What follows a record is noted whatever it looks like, so that a damaged one is not taken for an absent
// one.
static void note_successor(struct shared_store *s, uint64_t at)
{
    if (at < s->file.size && s->file.size - at >= HEAD_BYTES &&
        import_file_read(&s->file, at, HEAD_BYTES, &s->record) == RC_OK) {
        note_record(s, at, buf_span(&s->record));
    }
}

static void scan_file(struct shared_store *s, struct buf *block)
{
    enum { OVERLAP = HEAD_BYTES + RABBIT_SIGNATURE_BYTES };
    uint64_t expected = 0;
    for (uint64_t start = 0; start + OVERLAP < s->file.size; start += SCAN_BYTES) {
        const uint64_t left = s->file.size - start - OVERLAP, count = min_u64(left, SCAN_BYTES);
        if (import_file_read(&s->file, start, count + OVERLAP, block) != RC_OK) {
            return;
        }
        const uint8_t *first = block->ptr + HEAD_BYTES, *end = first + count;
        for (const uint8_t *p = first; (p = memchr(p, RABBIT_TERM_START, (size_t)(end - p))); p++) {
            if (!rabbit_message_may_start(span_of(p, RABBIT_SIGNATURE_BYTES))) {
                continue;
            }
            const uint64_t at = start + (uint64_t)(p - first);
            if (expected < at) {
                note_successor(s, expected);
            }
            expected = note_record(s, at, span_of(p - HEAD_BYTES, HEAD_BYTES));
        }
        reading_advance(s->reading, count);
    }
    note_successor(s, expected);
}

// Before 3.13, a crash during compaction can leave the only copy of a message in N.rdt.
static bool has_records(const char *name)
{
    const char *suffix = strrchr(name, '.');
    return suffix && (strcmp(suffix, ".rdq") == 0 || strcmp(suffix, ".rdt") == 0);
}

struct shared_store *shared_store_open(struct reading *reading, const char *folder)
{
    struct shared_store *s = mem_alloc(sizeof(*s));
    *s = (struct shared_store){.reading = reading,
                               .folder = import_path("", "%s", folder),
                               .table = id_table_create(reading->scratch_folder)};
    if (import_dir_list(reading->dir, folder, "", &s->names) == RC_NO_FILE) {
        import_error(reading->dir, folder, "it is missing, but queues have messages there");
    }
    struct buf block = {0};
    for (size_t i = 0; i < s->names.count && !id_table_failure(s->table); i++) {
        if (!has_records(s->names.items[i]) || !select_file(s, i)) {
            continue;
        }
        if (s->file.size >> OFFSET_BITS != 0 || (uint64_t)i >> (64 - OFFSET_BITS) != 0) {
            import_error(reading->dir, s->file.path, "the store is too large");
        } else {
            scan_file(s, &block);
        }
    }
    buf_deinit(&block);
    id_table_seal(s->table);
    return s;
}

void shared_store_close(struct shared_store *s)
{
    import_names_deinit(&s->names);
    id_table_destroy(s->table);
    import_file_close(&s->file);
    buf_deinit(&s->candidates);
    buf_deinit(&s->record);
    free(s);
}

static enum index_fetch read_record(struct shared_store *s, uint64_t at, struct span head, struct span id,
                                    struct term_arena *arena, const struct term **out)
{
    struct reader r = reader_of(head);
    const uint64_t len = reader_u64be(&r) - RABBIT_ID_BYTES, left = s->file.size - at - HEAD_BYTES;
    if (!span_equal(reader_span(&r, RABBIT_ID_BYTES), id)) {
        return FETCH_ABSENT;
    }
    if (len > RABBIT_TERM_BYTES_MAX ||
        import_file_read(&s->file, at + HEAD_BYTES, min_u64(len + 1 + HEAD_BYTES, left), &s->record) !=
            RC_OK) {
        return FETCH_DAMAGED;
    }
    size_t used = 0;
    const bool is_term = term_decode_prefix(arena, buf_span(&s->record), out, &used) == RC_OK;
    if (is_term && used != len) {
        return FETCH_DAMAGED;
    }
    // An unfinished record runs into the end of the file, or into the zeros with which that was filled.
    const uint8_t mark = len < left ? s->record.ptr[len] : 0;
    if (mark == 0) {
        return FETCH_ABSENT;
    }
    if (!is_term || mark != END_MARK || !span_equal(rabbit_message_id(*out), id)) {
        return FETCH_DAMAGED;
    }
    if (s->record.len == len + 1 + HEAD_BYTES) {
        s->next_at = at + HEAD_BYTES + len + 1;
        memcpy(s->next_head, s->record.ptr + len + 1, HEAD_BYTES);
    }
    return FETCH_FOUND;
}

enum index_fetch shared_store_fetch(struct shared_store *s, const uint8_t id[RABBIT_ID_BYTES],
                                    struct term_arena *arena, const struct term **out,
                                    struct index_position *at)
{
    const struct span wanted = span_of(id, RABBIT_ID_BYTES);
    const uint64_t next_at = s->next_at;
    s->next_at = 0;
    if (next_at != 0 &&
        read_record(s, next_at, span_of(s->next_head, HEAD_BYTES), wanted, arena, out) == FETCH_FOUND) {
        *at = (struct index_position){s->file.path, next_at};
        return FETCH_FOUND;
    }
    id_table_find(s->table, hash_of(wanted), &s->candidates);
    if (id_table_failure(s->table)) {
        buf_printf(&s->reading->failure, "cannot use a scratch file in %s: %s", s->reading->scratch_folder,
                   id_table_failure(s->table));
        return FETCH_ABSENT;
    }
    enum index_fetch worst = FETCH_ABSENT;
    for (struct reader r = reader_of(buf_span(&s->candidates)); reader_left(&r) > 0;) {
        const uint64_t value = reader_u64(&r), offset = value & ((UINT64_C(1) << OFFSET_BITS) - 1);
        if (!select_file(s, value >> OFFSET_BITS) ||
            import_file_read(&s->file, offset, HEAD_BYTES, &s->record) != RC_OK) {
            return FETCH_DAMAGED;
        }
        const enum index_fetch result = read_record(s, offset, buf_span(&s->record), wanted, arena, out);
        if (result == FETCH_FOUND) {
            *at = (struct index_position){s->file.path, offset};
            return result;
        }
        if (worst == FETCH_ABSENT) {
            worst = result;
            s->found_path = import_path("", "%s", s->file.path);
            *at = (struct index_position){s->found_path.text, offset};
        }
    }
    return worst;
}
