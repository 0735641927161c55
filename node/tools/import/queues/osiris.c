// SPDX-License-Identifier: Apache-2.0
// The chunks of each segment are read in turn. The index beside it is used only to tell a torn tail from
// damage, and to find the next chunk after damage.
#include "node/tools/import/queues/osiris.h"
#include "node/message/internal.h"
#include "node/queue/stream/stream_copy.h"
#include "node/queue/stream/stream_tracking.h"
#include "node/tools/import/message/rabbit_message.h"
#include "node/tools/import/queues/window.h"
#include "proto/stream_entry.h"
#include <inttypes.h>
#include <libdeflate.h>

enum { FILE_HEADER_BYTES = 8, CHUNK_HEAD_BYTES = 48, CHUNK_MAGIC = 0x50 };
enum { INDEX_RECORD_BYTES = 29, INDEX_POSITION_AT = 24 };
enum { OF_MESSAGES, OF_TRACKING, OF_SNAPSHOT };
enum { ITEM_SEQUENCE, ITEM_OFFSET, ITEM_TIMESTAMP };

struct osiris_chunk {
    uint8_t type;
    struct stream_copy copy;
    struct span trailer;
    uint64_t end;  // In the file.
};

struct osiris {
    struct reading *reading;
    bool is_clean;
    osiris_part_fn *each;
    void *ctx;
    struct reading_counts *counts;
    struct window segment, index;
    uint64_t index_at;     // Records before this position in the index have been passed.
    uint64_t next_offset;  // Of the stream.
    bool may_skip;         // Offsets may be missing here: it is the start, or damage has been reported.
    struct tracking tracking;
    struct buf entries, cleaned, part;
};

// ---- one chunk ----

// Returns false unless a whole chunk with the right checksum is there.
static bool read_chunk(struct window *w, uint64_t at, struct osiris_chunk *out)
{
    struct reader r = reader_of(window_at(w, at, CHUNK_HEAD_BYTES));
    const uint8_t magic = reader_u8(&r);
    *out = (struct osiris_chunk){.type = reader_u8(&r)};
    out->copy.entries = reader_u16be(&r);
    out->copy.records = reader_u32be(&r);
    out->copy.timestamp_ms = (int64_t)reader_u64be(&r);
    reader_u64be(&r);  // The epoch.
    out->copy.first_offset = reader_u64be(&r);
    const uint32_t crc = reader_u32be(&r);
    const uint64_t data_bytes = reader_u32be(&r);
    const uint64_t trailer_bytes = reader_u32be(&r);
    const uint64_t filter_bytes = reader_u32be(&r) >> 24;
    const uint64_t len = filter_bytes + data_bytes + trailer_bytes;
    out->end = at + CHUNK_HEAD_BYTES + len;
    if (r.is_bad || magic != CHUNK_MAGIC || out->type > OF_SNAPSHOT || len > RABBIT_TERM_BYTES_MAX ||
        out->end > w->file.size) {
        return false;
    }
    r = reader_of(window_at(w, at + CHUNK_HEAD_BYTES, len));
    out->copy.bloom = reader_span(&r, filter_bytes);
    out->copy.data = reader_span(&r, data_bytes);
    out->trailer = reader_span(&r, trailer_bytes);
    return !r.is_bad && libdeflate_crc32(0, out->copy.data.ptr, data_bytes) == crc;
}

static void forget_tracking(struct osiris *o)
{
    tracking_deinit(&o->tracking);
    tracking_init(&o->tracking);
}

// No client can store or read an item with a timestamp.
static bool apply_tracking(struct osiris *o, struct span items, bool is_snapshot)
{
    for (struct reader r = reader_of(items); reader_left(&r) > 0;) {
        const uint8_t kind = reader_u8(&r);
        struct tracking_item item = {.kind = kind == ITEM_OFFSET ? TRACKING_OFFSET : TRACKING_SEQUENCE,
                                     .key = reader_str8(&r)};
        if (is_snapshot && kind == ITEM_SEQUENCE) {
            reader_u64be(&r);  // The chunk that last changed it.
        }
        item.value = reader_u64be(&r);
        if (r.is_bad || kind > ITEM_TIMESTAMP) {
            return false;
        }
        if (kind != ITEM_TIMESTAMP) {
            tracking_set(&o->tracking, &item);
        }
    }
    return true;
}

// Copies the entries to o->entries, without the annotations that only Warren may write.
static bool clean_entries(struct osiris *o, struct span data)
{
    o->entries.len = 0;
    for (struct reader r = reader_of(data); reader_left(&r) > 0;) {
        struct stream_wire_entry e;
        if (!stream_entry_read(&r, &e)) {
            return false;
        }
        if (e.is_batch) {
            if (e.compression == STREAM_COMPRESSION_NONE && stream_entry_batch_is_valid(&e, UINT32_MAX) &&
                message_remove_internal(MESSAGE_PART_SUB_BATCH, &e.body, &o->cleaned)) {
                e.uncompressed_bytes = (uint32_t)e.body.len;
            }
            buf_u8(&o->entries, (uint8_t)(0x80 | e.compression << 4));
            buf_u16be(&o->entries, e.records);
            buf_u32be(&o->entries, e.uncompressed_bytes);
        } else {
            message_remove_internal(MESSAGE_PART_AMQP10, &e.body, &o->cleaned);
        }
        buf_str32be(&o->entries, e.body);
    }
    return true;
}

// Returns false if a restore would refuse the part.
static bool give(struct osiris *o, const struct stream_copy *copy)
{
    struct stream_copy decoded;
    o->part.len = 0;
    stream_copy_encode(copy, &o->part);
    if (stream_copy_decode(buf_span(&o->part), &decoded) == 0) {
        return false;
    }
    o->each(o->ctx, buf_span(&o->part));
    return true;
}

// Warren hashes filter values in another way, and a chunk does not have the values themselves. So a chunk
// that has a filter gets one that matches everything.
static bool give_messages(struct osiris *o, struct stream_copy copy)
{
    uint8_t filter[UINT8_MAX];
    if (copy.timestamp_ms < 0 || !clean_entries(o, copy.data)) {
        return false;
    }
    copy.bloom.ptr = memset(filter, 0xff, sizeof(filter));
    copy.data = buf_span(&o->entries);
    if (copy.records == 0) {
        return copy.data.len == 0;
    }
    if (!give(o, &copy)) {
        return false;
    }
    o->counts->messages += copy.records;
    o->counts->bytes += copy.data.len;
    return true;
}

// Returns what is wrong with it, or NULL.
static const char *take_chunk(struct osiris *o, const struct osiris_chunk *c)
{
    if (c->copy.first_offset < o->next_offset || (c->copy.first_offset > o->next_offset && !o->may_skip)) {
        return "the chunk's offset does not follow the one before";
    }
    struct span items = c->trailer;
    if (c->type != OF_MESSAGES) {
        struct reader r = reader_of(c->copy.data);
        items = reader_str32be(&r);
        if (reader_end(&r) != RC_OK || c->copy.records != 1) {
            return "a chunk of tracking data is malformed";
        }
    } else if (!give_messages(o, c->copy)) {
        return "the chunk's header does not fit its entries";
    }
    o->next_offset = c->copy.first_offset + c->copy.records;
    o->may_skip = false;
    if (c->type == OF_SNAPSHOT) {
        forget_tracking(o);
    }
    return apply_tracking(o, items, c->type == OF_SNAPSHOT) ? NULL : "its tracking data is malformed";
}

// ---- one segment ----

static void report(struct osiris *o, uint64_t at, const char *why)
{
    import_damage(o->reading->dir, o->segment.file.path, at, "%s", why);
    o->may_skip = true;
}

// The first position from `from` on at which the index has a chunk, or 0.
static uint64_t next_indexed(struct osiris *o, uint64_t from)
{
    for (; o->index_at + INDEX_RECORD_BYTES <= o->index.file.size; o->index_at += INDEX_RECORD_BYTES) {
        struct reader r = reader_of(window_at(&o->index, o->index_at + INDEX_POSITION_AT, sizeof(uint32_t)));
        const uint64_t at = reader_u32be(&r);
        if (at >= from) {
            return at;
        }
    }
    return 0;
}

// No valid chunk is at `at`. Returns where the next one is, or 0.
static uint64_t pass_invalid(struct osiris *o, uint64_t at, bool is_last)
{
    uint64_t next = next_indexed(o, at);
    const bool was_complete = next != 0 && o->is_clean;
    for (struct osiris_chunk c; next != 0 && !read_chunk(&o->segment, next, &c);) {
        next = next_indexed(o, next + 1);
    }
    if (next != 0 || was_complete || !is_last || !o->index.file.path) {
        report(o, at, "a chunk is malformed or cut short, or fails its checksum");
    } else {
        import_note(o->reading->dir, o->segment.file.path, at, "an unfinished write was dropped");
    }
    return next;
}

// A chunk is confirmed only after its record in the index has been written.
static bool lacks_only_its_record(const struct osiris *o, const struct osiris_chunk *c,
                                  uint64_t chunks_before)
{
    return !o->is_clean && c->end == o->segment.file.size && o->index.file.size >= FILE_HEADER_BYTES &&
           (o->index.file.size - FILE_HEADER_BYTES) / INDEX_RECORD_BYTES == chunks_before;
}

static void read_chunks(struct osiris *o, bool is_last)
{
    uint64_t at = FILE_HEADER_BYTES;
    for (uint64_t count = 0; at != 0 && o->reading->failure.len == 0; count++) {
        if (at >= o->segment.file.size && next_indexed(o, at) == 0) {
            return;
        }
        struct osiris_chunk c;
        if (!read_chunk(&o->segment, at, &c) || (is_last && lacks_only_its_record(o, &c, count))) {
            const uint64_t next = pass_invalid(o, at, is_last);
            at = next > at ? next : 0;
            continue;
        }
        if (count == 0) {
            forget_tracking(o);  // A segment starts with a snapshot, unless that would be empty.
        }
        const char *why = take_chunk(o, &c);
        if (why) {
            report(o, at, why);
        }
        reading_advance(o->reading, c.end - at);
        at = c.end;
    }
}

static struct import_path sibling(const char *folder, const char *name, const char *suffix)
{
    return import_path(folder, "%.*s.%s", (int)strcspn(name, "."), name, suffix);
}

static void read_segment(struct osiris *o, const char *folder, const char *name, bool is_last)
{
    struct import_dir *dir = o->reading->dir;
    uint64_t first;
    if (!window_file_number(dir, folder, name, &first) ||
        window_open(&o->segment, dir, import_path(folder, "%s", name).text) != RC_OK) {
        o->may_skip = true;
        return;
    }
    const bool has_index = window_open(&o->index, dir, sibling(folder, name, "index").text) == RC_OK;
    o->index_at = has_index ? FILE_HEADER_BYTES : 0;
    if (first != o->next_offset && !o->may_skip) {
        import_damage(dir, o->segment.file.path, 0,
                      "the segment before it ends at the stream's offset %" PRIu64, o->next_offset);
    }
    o->next_offset = first > o->next_offset ? first : o->next_offset;
    const bool is_unwritten = o->segment.file.size < FILE_HEADER_BYTES || window_is_zero_from(&o->segment, 0);
    if (!is_unwritten &&
        !span_equal(window_at(&o->segment, 0, FILE_HEADER_BYTES), span_of("OSIL\0\0\0\1", 8))) {
        report(o, 0, "it is no segment of version 1");
    }
    o->may_skip = false;
    read_chunks(o, is_last);
}

// ---- the stream ----

// A crash can leave the oldest index alone while retention deletes it, or the newest while it is still empty.
static void check_indexes(struct osiris *o, const char *folder)
{
    struct import_dir *dir = o->reading->dir;
    struct import_names names;
    if (import_dir_list(dir, folder, ".index", &names) != RC_OK) {
        return;
    }
    for (size_t i = !o->is_clean && names.count > 1 ? 1 : 0; i < names.count; i++) {
        const struct import_path path = sibling(folder, names.items[i], "segment");
        if (import_dir_kind(dir, path.text) == IMPORT_ABSENT &&
            window_open(&o->index, dir, sibling(folder, names.items[i], "index").text) == RC_OK &&
            !window_is_zero_from(&o->index, FILE_HEADER_BYTES)) {
            import_error(dir, path.text, "it is missing, but its index is there");
        }
    }
    import_names_deinit(&names);
}

void osiris_read(struct reading *reading, const char *folder, bool is_clean, osiris_part_fn *each, void *ctx,
                 struct reading_counts *counts)
{
    struct import_names names;
    if (import_dir_list(reading->dir, folder, ".segment", &names) != RC_OK) {
        return;
    }
    struct osiris o = {.reading = reading,
                       .is_clean = is_clean,
                       .each = each,
                       .ctx = ctx,
                       .counts = counts,
                       .may_skip = true};
    tracking_init(&o.tracking);
    check_indexes(&o, folder);
    for (size_t i = 0; i < names.count && reading->failure.len == 0; i++) {
        read_segment(&o, folder, names.items[i], i + 1 == names.count);
    }
    o.entries.len = 0;
    tracking_encode_all(&o.tracking, &o.entries);
    if (o.next_offset > 0 &&
        !give(&o, &(struct stream_copy){.first_offset = o.next_offset, .tracking = buf_span(&o.entries)})) {
        import_error(reading->dir, folder, "the stream's offsets are too high");
    }
    import_names_deinit(&names);
    tracking_deinit(&o.tracking);
    window_close(&o.segment);
    window_close(&o.index);
    buf_deinit(&o.entries);
    buf_deinit(&o.cleaned);
    buf_deinit(&o.part);
}
