// SPDX-License-Identifier: Apache-2.0
// Version 1 of the index: segments (N.idx), which are logs of publications and marks, and a journal with the
// changes that have not reached them. After a crash a change can be in both.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/tools/import/queues/index.h"
#include <stdlib.h>

// The top two bits of a record.
enum { JOURNAL_PERSISTENT, JOURNAL_TRANSIENT, JOURNAL_DELIVERED, JOURNAL_ACKNOWLEDGED };
enum { SEGMENT_INVALID, SEGMENT_MARK, SEGMENT_TRANSIENT, SEGMENT_PERSISTENT };
enum { JOURNAL_WORD_BYTES = 8, SEGMENT_WORD_BYTES = 2, PUBLICATION_HEAD_BYTES = 32 };

struct change {
    uint64_t word;    // The kind and the sequence number.
    uint64_t offset;  // Of what follows the word in the journal.
};

enum slot_state { SLOT_EMPTY, SLOT_PUBLISHED, SLOT_DELIVERED };

struct slot {
    uint64_t offset;  // Of the publication, behind its word.
    enum slot_state state;
    bool is_persistent, is_in_journal;
};

struct index_v1 {
    struct import_dir *dir;
    const char *folder;
    uint32_t segment_entries;
    struct import_names names;  // Of the segments.
    size_t next_name;
    struct window journal, segment;
    struct change *changes;  // By sequence number, and then in the journal's order.
    size_t changes_count, next_change;
    uint64_t number;     // Of the segment in `slots`.
    struct slot *slots;  // NULL before the first segment.
    uint32_t next_slot;
};

static uint64_t sequence_of(const struct change *c)
{
    return c->word & (UINT64_MAX >> 2);
}

static void note_torn(struct window *w, uint64_t at)
{
    import_note(w->file.dir, w->file.path, at, "an unfinished write was dropped");
}

static void end_at_invalid_record(struct window *w, uint64_t at)
{
    if (window_is_zero_from(w, at)) {
        note_torn(w, at);
    } else {
        import_damage(w->file.dir, w->file.path, at, "no record starts here");
    }
}

// Whether the rest of the file can be the beginning of a term, and no more than that.
static bool is_cut_term(struct window *w, uint64_t at)
{
    const struct span bytes = window_at(w, at, WINDOW_BYTES);
    if (bytes.len == 0 || bytes.ptr[0] != RABBIT_TERM_START) {
        return window_is_zero_from(w, at);
    }
    struct term_arena arena = {0};
    const struct term *term;
    size_t used;
    const bool is_whole = term_decode_prefix(&arena, bytes, &term, &used) == RC_OK;
    term_arena_deinit(&arena);
    return !is_whole;
}

// Returns where the publication at `at` ends. Otherwise it reports why the file ends there, and returns 0.
static uint64_t skip_publication(struct window *w, uint64_t at, size_t word_bytes)
{
    static const uint8_t no_id[RABBIT_ID_BYTES];
    const uint64_t term_at = at + word_bytes + PUBLICATION_HEAD_BYTES;
    struct reader r = reader_of(window_at(w, at + word_bytes, PUBLICATION_HEAD_BYTES));
    const bool has_id = !span_equal(reader_span(&r, RABBIT_ID_BYTES), span_of(no_id, sizeof(no_id)));
    reader_take(&r, sizeof(uint64_t) + sizeof(uint32_t));
    const uint32_t len = reader_u32be(&r);
    if (r.is_bad) {
        note_torn(w, at);
    } else if (!has_id) {
        end_at_invalid_record(w, at);
    } else if (len <= RABBIT_TERM_BYTES_MAX && term_at + len <= w->file.size) {
        return term_at + len;
    } else if (len <= RABBIT_TERM_BYTES_MAX && is_cut_term(w, term_at)) {
        note_torn(w, at);
    } else {
        import_damage(w->file.dir, w->file.path, at, "the length of a message is wrong");
    }
    return 0;
}

static int compare_changes(const void *left, const void *right)
{
    const struct change *a = left, *b = right;
    if (sequence_of(a) != sequence_of(b)) {
        return sequence_of(a) < sequence_of(b) ? -1 : 1;
    }
    return (a->offset > b->offset) - (a->offset < b->offset);
}

static void load_journal(struct index_v1 *x)
{
    struct window *w = &x->journal;
    struct buf changes = {0};
    for (uint64_t at = 0; at < w->file.size;) {
        struct reader r = reader_of(window_at(w, at, JOURNAL_WORD_BYTES));
        const struct change c = {.word = reader_u64be(&r), .offset = at + JOURNAL_WORD_BYTES};
        if (r.is_bad) {
            note_torn(w, at);
            break;
        }
        at = c.word >> 62 >= JOURNAL_DELIVERED ? c.offset : skip_publication(w, at, JOURNAL_WORD_BYTES);
        if (at == 0) {
            break;
        }
        buf_bytes(&changes, &c, sizeof(c));
    }
    x->changes = (void *)changes.ptr;
    x->changes_count = changes.len / sizeof(struct change);
    if (x->changes_count > 0) {
        qsort(x->changes, x->changes_count, sizeof(struct change), compare_changes);
    }
}

// A message's first mark means that it was delivered, and its second that it was acknowledged.
static void load_segment(struct index_v1 *x)
{
    struct window *w = &x->segment;
    for (uint64_t at = 0; at < w->file.size;) {
        struct reader r = reader_of(window_at(w, at, SEGMENT_WORD_BYTES));
        const uint32_t word = reader_u16be(&r), kind = word >> 14,
                       index = word % INDEX_V1_SEGMENT_ENTRIES_MAX;
        if (r.is_bad) {
            note_torn(w, at);
            return;
        }
        if (kind == SEGMENT_INVALID || index >= x->segment_entries ||
            (kind == SEGMENT_MARK && x->slots[index].state == SLOT_EMPTY)) {
            end_at_invalid_record(w, at);
            return;
        }
        struct slot *slot = &x->slots[index];
        if (kind == SEGMENT_MARK) {
            slot->state = slot->state == SLOT_PUBLISHED ? SLOT_DELIVERED : SLOT_EMPTY;
            at += SEGMENT_WORD_BYTES;
            continue;
        }
        const uint64_t end = skip_publication(w, at, SEGMENT_WORD_BYTES);
        if (end == 0) {
            return;
        }
        *slot = (struct slot){.offset = at + SEGMENT_WORD_BYTES,
                              .state = SLOT_PUBLISHED,
                              .is_persistent = kind == SEGMENT_PERSISTENT};
        at = end;
    }
}

static void apply_change(struct index_v1 *x, const struct change *c)
{
    struct slot *slot = &x->slots[sequence_of(c) % x->segment_entries];
    const uint64_t kind = c->word >> 62;
    if (kind == JOURNAL_ACKNOWLEDGED) {
        slot->state = SLOT_EMPTY;
    } else if (kind != JOURNAL_DELIVERED) {
        *slot = (struct slot){.offset = c->offset,
                              .state = SLOT_PUBLISHED,
                              .is_persistent = kind == JOURNAL_PERSISTENT,
                              .is_in_journal = true};
    } else if (slot->state == SLOT_PUBLISHED) {
        slot->state = SLOT_DELIVERED;
    }
}

// These two give the number of a segment, or UINT64_MAX at the end.
static uint64_t next_in_journal(const struct index_v1 *x)
{
    if (x->next_change == x->changes_count) {
        return UINT64_MAX;
    }
    return sequence_of(&x->changes[x->next_change]) / x->segment_entries;
}

static uint64_t next_in_files(struct index_v1 *x)
{
    for (uint64_t number; x->next_name < x->names.count; x->next_name++) {
        if (window_file_number(x->dir, x->folder, x->names.items[x->next_name], &number)) {
            return number;
        }
    }
    return UINT64_MAX;
}

static bool advance_segment(struct index_v1 *x)
{
    const uint64_t in_files = next_in_files(x);
    x->number = min_u64(in_files, next_in_journal(x));
    if (x->number == UINT64_MAX) {
        return false;
    }
    free(x->slots);
    x->slots = mem_zalloc(x->segment_entries * sizeof(struct slot));
    x->next_slot = 0;
    if (x->number == in_files) {
        const struct import_path path = import_path(x->folder, "%s", x->names.items[x->next_name++]);
        if (window_open(&x->segment, x->dir, path.text) == RC_OK) {
            load_segment(x);
        }
    }
    while (next_in_journal(x) == x->number) {
        apply_change(x, &x->changes[x->next_change++]);
    }
    return true;
}

static bool read_entry(struct index_v1 *x, uint32_t index, struct index_entry *out)
{
    const struct slot *slot = &x->slots[index];
    struct window *w = slot->is_in_journal ? &x->journal : &x->segment;
    const size_t word_bytes = slot->is_in_journal ? JOURNAL_WORD_BYTES : SEGMENT_WORD_BYTES;
    *out = (struct index_entry){.sequence = x->number * x->segment_entries + index,
                                .is_persistent = slot->is_persistent,
                                .is_marked_delivered = slot->state == SLOT_DELIVERED,
                                .at = {w->file.path, slot->offset - word_bytes}};
    struct reader r = reader_of(window_at(w, slot->offset, PUBLICATION_HEAD_BYTES));
    const uint8_t *id = reader_take(&r, RABBIT_ID_BYTES);
    out->expires_at_us = reader_u64be(&r);
    out->body_bytes = reader_u32be(&r);
    const uint32_t len = reader_u32be(&r);
    if (r.is_bad || !id) {
        return false;  // The window has reported an error.
    }
    memcpy(out->id, id, RABBIT_ID_BYTES);
    out->place = len > 0 ? INDEX_EMBEDDED : INDEX_IN_SHARED_STORE;
    out->term = window_at(w, slot->offset + PUBLICATION_HEAD_BYTES, len);
    return true;
}

struct index_v1 *index_v1_open(struct import_dir *dir, const char *folder, uint32_t segment_entries)
{
    assert(segment_entries > 0);
    assert(segment_entries <= INDEX_V1_SEGMENT_ENTRIES_MAX);
    struct index_v1 *x = mem_alloc(sizeof(*x));
    *x = (struct index_v1){
        .dir = dir, .folder = folder, .segment_entries = segment_entries, .next_slot = segment_entries};
    if (import_dir_list(dir, folder, ".idx", &x->names) == RC_OK &&
        window_open(&x->journal, dir, import_path(folder, "journal.jif").text) == RC_OK) {
        load_journal(x);
    }
    return x;
}

bool index_v1_next(struct index_v1 *x, struct index_entry *out)
{
    while (x->next_slot < x->segment_entries || advance_segment(x)) {
        const uint32_t index = x->next_slot++;
        if (x->slots[index].state != SLOT_EMPTY && read_entry(x, index, out)) {
            return true;
        }
    }
    return false;
}

bool index_v1_has_segments(const struct index_v1 *x)
{
    return x->names.count > 0;
}

void index_v1_close(struct index_v1 *x)
{
    import_names_deinit(&x->names);
    window_close(&x->journal);
    window_close(&x->segment);
    free(x->changes);
    free(x->slots);
    free(x);
}
