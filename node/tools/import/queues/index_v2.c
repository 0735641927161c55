// SPDX-License-Identifier: Apache-2.0
// Version 2 of the index: segments (N.qi) with a slot for each sequence number. The smaller messages are
// beside them, in the queue's own store (N.qs).
#include "node/base/mem.h"
#include "node/tools/import/queues/index.h"
#include <inttypes.h>
#include <libdeflate.h>
#include <stdlib.h>

enum { HEADER_BYTES = 64, MAGIC_BYTES = 5, SLOT_BYTES = 32, RECORD_HEAD_BYTES = 8, HAS_CHECKSUM = 1 };
enum { SLOT_FREE, SLOT_LIVE };

struct index_v2 {
    struct import_dir *dir;
    const char *folder;
    struct import_names names;  // Of the segments.
    size_t next_name;
    struct window segment, store;
    struct import_path store_path;
    bool has_store_header;
    uint64_t first;   // The sequence number of the segment's first slot.
    uint64_t offset;  // Of the next slot.
};

static bool read_header(struct index_v2 *x, uint64_t number)
{
    struct window *w = &x->segment;
    if (w->file.size < HEADER_BYTES || window_is_zero_from(w, 0)) {
        import_note(x->dir, w->file.path, 0, "an unfinished write was dropped");
        return false;
    }
    struct reader r = reader_of(window_at(w, 0, HEADER_BYTES));
    const bool has_magic = span_equal(reader_span(&r, MAGIC_BYTES), span_str("RCQI\2"));
    x->first = reader_u64be(&r);
    const uint64_t slots = reader_u64be(&r) - x->first;
    if (!has_magic || x->first != number * slots || (w->file.size - HEADER_BYTES) / SLOT_BYTES > slots) {
        import_damage(x->dir, w->file.path, 0, "it lacks the header of this segment in version 2");
        return false;
    }
    return true;
}

static bool advance_segment(struct index_v2 *x)
{
    while (x->next_name < x->names.count) {
        const char *name = x->names.items[x->next_name++];
        uint64_t number;
        if (window_file_number(x->dir, x->folder, name, &number) &&
            window_open(&x->segment, x->dir, import_path(x->folder, "%s", name).text) == RC_OK &&
            read_header(x, number) && x->segment.file.size > HEADER_BYTES) {
            x->offset = HEADER_BYTES;
            x->store_path = import_path(x->folder, "%" PRIu64 ".qs", number);
            x->has_store_header = window_open(&x->store, x->dir, x->store_path.text) == RC_OK &&
                                  span_equal(window_at(&x->store, 0, MAGIC_BYTES), span_str("RCQS\2"));
            return true;
        }
    }
    window_close(&x->segment);
    return false;
}

static bool read_slot(struct index_v2 *x, uint64_t at, struct index_entry *out)
{
    static const enum index_place places[] = {INDEX_NOWHERE, INDEX_IN_SHARED_STORE, INDEX_IN_QUEUE_STORE};
    const char *path = x->segment.file.path;
    struct reader r = reader_of(window_at(&x->segment, at, SLOT_BYTES));
    const uint8_t state = reader_u8(&r);
    if (state == SLOT_FREE) {
        return false;
    }
    const uint8_t flags = reader_u8(&r);
    const uint16_t place = reader_u16be(&r);
    const struct span location = reader_span(&r, RABBIT_ID_BYTES);
    *out = (struct index_entry){.sequence = x->first + (at - HEADER_BYTES) / SLOT_BYTES,
                                .is_persistent = flags == 1,
                                .at = {path, at}};
    out->body_bytes = reader_u32be(&r);
    out->expires_at_us = reader_u64be(&r);
    if (r.is_bad || !location.ptr) {
        import_note(x->dir, path, at, "an unfinished write was dropped");
        return false;
    }
    if (state != SLOT_LIVE || flags > 1 || place >= sizeof(places) / sizeof(places[0])) {
        import_damage(x->dir, path, at, "this is no entry of an index");
        return false;
    }
    out->place = places[place];
    memcpy(out->id, location.ptr, RABBIT_ID_BYTES);
    r = reader_of(location);
    out->store_offset = reader_u64be(&r);
    out->store_bytes = reader_u32be(&r);
    return true;
}

struct index_v2 *index_v2_open(struct import_dir *dir, const char *folder)
{
    struct index_v2 *x = mem_alloc(sizeof(*x));
    *x = (struct index_v2){.dir = dir, .folder = folder};
    if (import_dir_list(dir, folder, ".qi", &x->names) != RC_OK) {
        assert(x->names.count == 0);
    }
    return x;
}

bool index_v2_next(struct index_v2 *x, struct index_entry *out)
{
    while (x->offset < x->segment.file.size || advance_segment(x)) {
        const uint64_t at = x->offset;
        x->offset += SLOT_BYTES;
        if (read_slot(x, at, out)) {
            return true;
        }
    }
    return false;
}

enum index_fetch index_v2_fetch(struct index_v2 *x, const struct index_entry *entry, struct term_arena *arena,
                                const struct term **out, struct index_position *at)
{
    assert(entry->place == INDEX_IN_QUEUE_STORE);
    if (entry->store_bytes > RABBIT_TERM_BYTES_MAX || entry->store_offset < HEADER_BYTES) {
        return FETCH_DAMAGED;
    }
    *at = (struct index_position){x->store_path.text, entry->store_offset};
    struct reader r = reader_of(window_at(&x->store, at->offset, RECORD_HEAD_BYTES + entry->store_bytes));
    const uint32_t len = reader_u32be(&r);
    const uint8_t flags = reader_u8(&r);
    const uint16_t checksum = reader_u16be(&r);
    reader_u8(&r);
    // A message that is acknowledged before it is written leaves a hole.
    if (r.is_bad || (len == 0 && flags == 0 && checksum == 0)) {
        return FETCH_ABSENT;
    }
    if (len != entry->store_bytes) {
        return FETCH_DAMAGED;
    }
    const struct span bytes = reader_span(&r, len);
    if (r.is_bad) {
        return FETCH_ABSENT;
    }
    if (!x->has_store_header) {
        at->offset = 0;
        return FETCH_DAMAGED;
    }
    size_t used;  // Padding may follow the term.
    if (term_decode_prefix(arena, bytes, out, &used) != RC_OK) {
        return window_is_zero_from(&x->store, at->offset + len) ? FETCH_ABSENT : FETCH_DAMAGED;
    }
    if ((flags & HAS_CHECKSUM) && (uint16_t)libdeflate_crc32(0, bytes.ptr, used) != checksum) {
        return FETCH_DAMAGED;
    }
    return FETCH_FOUND;
}

bool index_v2_has_segments(const struct index_v2 *x)
{
    return x->names.count > 0;
}

void index_v2_close(struct index_v2 *x)
{
    import_names_deinit(&x->names);
    window_close(&x->segment);
    window_close(&x->store);
    free(x);
}
