// SPDX-License-Identifier: Apache-2.0
// Replays a Ra server's log (ra_replay.h).
//
// A snapshot or checkpoint is the file TERM_INDEX/snapshot.dat, with both numbers in hexadecimal. It has
// "RASN", the byte 1, the CRC-32 of the rest, a term of metadata after its length, and the state. One that a
// crash has torn is passed over if the log still has its entries.
//
// An entry replaces those with the same or a higher index that were written before it. So the entries are
// first located, and only then read. That also passes over a torn segment whose entries are still in the WAL.
#include "node/tools/import/ra/ra_replay.h"
#include "node/base/mem.h"
#include "node/base/reader.h"
#include <inttypes.h>
#include <stdlib.h>
#include <zlib.h>

struct located {
    const char *path;
    struct ra_entry entry;
};

struct saved_state {
    const char *path;  // NULL if there is none.
    uint64_t index;
};

struct replay {
    struct import_dir *dir;
    const struct ra_server *server;
    const struct ra_machine *machine;
    struct saved_state whole, torn;  // The newest of each.
    struct located *log;             // In ascending order, above whole.index.
    size_t count, capacity;
    const char *last_path;
    struct import_file file;
    struct ra_decoded decoded;
};

static const char *kept_path(struct replay *r, const char *path)
{
    if (!r->last_path || strcmp(r->last_path, path) != 0) {
        const size_t size = strlen(path) + 1;
        r->last_path = memcpy(term_arena_alloc(r->machine->paths, size), path, size);
    }
    return r->last_path;
}

// Gives what the checksum covers. RC_NO_FILE and RC_MALFORMED are not reported.
static enum rc read_state(struct import_dir *dir, const char *path, struct buf *file, struct span *content)
{
    TRY(import_dir_read(dir, path, RA_BYTES_MAX, file));
    struct reader bytes = reader_of(buf_span(file));
    const struct span magic = reader_span(&bytes, 5);
    const uint32_t crc = reader_u32be(&bytes);
    *content = reader_span(&bytes, reader_left(&bytes));
    const bool is_whole = span_equal(magic, span_str("RASN\1")) && content->len > 0 &&
                          crc == crc32_z(0, content->ptr, content->len);
    return is_whole ? RC_OK : RC_MALFORMED;
}

enum rc ra_snapshot_meta(struct import_dir *dir, const char *path, struct ra_decoded *out, struct span *state)
{
    struct span content = {0};
    TRY(read_state(dir, path, &out->bytes, &content));
    struct reader bytes = reader_of(content);
    term_arena_reset(&out->arena);
    const struct span meta = reader_str32be(&bytes);
    *state = reader_span(&bytes, reader_left(&bytes));
    return term_decode(&out->arena, meta, &out->term) == RC_OK ? RC_OK : RC_MALFORMED;
}

static enum rc consider_state(struct replay *r, const char *folder, const char *name)
{
    const char *separator = strchr(name, '_');
    const uint64_t index = separator ? strtoull(separator + 1, NULL, 16) : 0;
    if (index <= r->whole.index) {
        return RC_OK;
    }
    const struct saved_state state = {kept_path(r, import_path(folder, "%s/snapshot.dat", name).text), index};
    struct span content;
    const enum rc rc = read_state(r->dir, state.path, &r->decoded.bytes, &content);
    if (rc == RC_OK) {
        r->whole = state;
    } else if (rc != RC_NO_FILE && rc != RC_MALFORMED) {
        return rc;
    } else if (index > r->torn.index) {
        r->torn = state;
    }
    return RC_OK;
}

static enum rc find_states(struct replay *r, const char *kind)
{
    const struct import_path folder = import_path(r->server->system, "%s/%s", r->server->uid, kind);
    struct import_names names;
    enum rc rc = import_dir_list(r->dir, folder.text, "", &names);
    for (size_t i = names.count; rc == RC_OK && i > 0; i--) {
        rc = consider_state(r, folder.text, names.items[i - 1]);
    }
    import_names_deinit(&names);
    return rc == RC_NO_FILE ? RC_OK : rc;
}

static enum rc restore(struct replay *r)
{
    const struct term *meta = NULL, *state = NULL;
    struct span content = {0};
    uint64_t index = 0;
    enum rc rc = read_state(r->dir, r->whole.path, &r->decoded.bytes, &content);
    struct reader bytes = reader_of(content);
    if (rc == RC_OK) {
        rc = term_decode(&r->decoded.arena, reader_str32be(&bytes), &meta);
    }
    if (rc == RC_OK) {
        rc = term_decode(&r->decoded.arena, reader_span(&bytes, reader_left(&bytes)), &state);
    }
    if (rc != RC_OK) {
        return import_damage(r->dir, r->whole.path, 0, "the snapshot cannot be read: %s", rc_text(rc));
    }
    if (!term_u64(term_get(meta, "index"), &index) || index != r->whole.index) {
        return import_damage(r->dir, r->whole.path, 0,
                             "the snapshot has another index than its folder's name");
    }
    return r->machine->restore(r->machine->ctx, meta, state, (struct import_place){r->whole.path, 0});
}

static enum rc locate(void *ctx, struct import_file *file, struct span uid, const struct ra_entry *entry)
{
    struct replay *r = ctx;
    if (uid.len > 0 && !span_equal(uid, span_str(r->server->uid))) {
        return RC_OK;
    }
    while (r->count > 0 && r->log[r->count - 1].entry.index >= entry->index) {
        r->count--;
    }
    if (entry->index <= r->whole.index) {
        return RC_OK;
    }
    if (r->count == r->capacity) {
        r->capacity = 2 * r->capacity + 64;
        r->log = mem_realloc(r->log, r->capacity * sizeof(*r->log));
    }
    r->log[r->count++] = (struct located){kept_path(r, file->path), *entry};
    return RC_OK;
}

static enum rc check_for_gaps(struct replay *r)
{
    size_t present = 0;
    while (present < r->count && r->log[present].entry.index == r->whole.index + present + 1) {
        present++;
    }
    const uint64_t last = r->whole.index + present;
    if (r->torn.index > last) {
        return import_damage(
            r->dir, r->torn.path, 0,
            "the snapshot is missing or has a wrong checksum, and the log no longer has its entries");
    }
    if (present < r->count) {
        const struct located *next = &r->log[present];
        return import_damage(r->dir, next->path, next->entry.offset,
                             "the entries %" PRIu64 " to %" PRIu64 " of the log are missing", last + 1,
                             next->entry.index - 1);
    }
    if (r->torn.index > r->whole.index) {
        import_note(r->dir, r->torn.path, 0, "the snapshot is incomplete, so the log is read instead");
    }
    return RC_OK;
}

static enum rc replay(struct replay *r)
{
    TRY(find_states(r, "recovery_checkpoint"));
    TRY(find_states(r, "checkpoints"));
    TRY(find_states(r, "snapshots"));
    TRY(ra_each_segment_entry(r->dir, import_path(r->server->system, "%s", r->server->uid).text, locate, r));
    TRY(ra_each_wal_entry(r->dir, r->server->system, locate, r));
    TRY(check_for_gaps(r));
    if (r->whole.path) {
        TRY(restore(r));
    }
    for (size_t i = 0; i < r->count; i++) {
        const struct located *at = &r->log[i];
        if (i == 0 || at->path != r->log[i - 1].path) {
            import_file_close(&r->file);
            TRY(import_file_open(r->dir, at->path, &r->file));
        }
        TRY(ra_entry_decode(&r->file, &at->entry, &r->decoded));
        TRY(r->machine->apply(r->machine->ctx, r->decoded.term,
                              (struct import_place){at->path, at->entry.offset}));
    }
    return RC_OK;
}

enum rc ra_replay(struct import_dir *dir, const struct ra_server *server, const struct ra_machine *machine)
{
    struct replay r = {.dir = dir, .server = server, .machine = machine};
    const enum rc rc = replay(&r);
    import_file_close(&r.file);
    ra_decoded_deinit(&r.decoded);
    free(r.log);
    return rc == RC_NO_FILE ? import_error(dir, server->system, "a file vanished while it was read") : rc;
}
