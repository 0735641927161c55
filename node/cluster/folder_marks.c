// SPDX-License-Identifier: Apache-2.0
// A mark is one line: the store id in hexadecimal, the folder's name, and a checksum of both.
//
//   The folder has                 The start
//   its own mark                   goes on, unless it is streams/ and has nothing else.
//   a sound mark of something else refuses: it is another node's volume, or another folder's.
//   an empty or damaged mark       goes on. An operator says with an empty one that the volume is lost.
//   no mark, but files             goes on. They are from an older release, or were moved with `mv folder/*`.
//   neither, or does not exist     refuses, unless an older release may never have used it.
#include "node/cluster/folder_marks.h"
#include "consensus/chunklog/chunk_boot.h"
#include "consensus/chunklog/chunk_files.h"
#include "node/base/crc32c.h"
#include "node/base/feature.h"
#include "node/base/host_error.h"
#include "node/cluster/note.h"
#include <stdio.h>
#include <stdlib.h>

enum { MARK_BYTES_MAX = 128, SUM_BYTES = 9 };
enum mark_state { MARK_ABSENT, MARK_OWN, MARK_FOREIGN, MARK_ILLEGIBLE };

static const char *const folders[] = {"wal", "seg", "meta", CHUNK_ROOT};
enum { FOLDERS = sizeof(folders) / sizeof(folders[0]) };

static struct buf mark_of(const uint8_t *store_id, const char *folder)
{
    struct buf mark = {0};
    for (int i = 0; i < STORE_ID_BYTES; i++) {
        buf_printf(&mark, "%02x", store_id[i]);
    }
    buf_printf(&mark, " %s ", folder);
    buf_printf(&mark, "%08x\n", crc32c(0, mark.ptr, mark.len));
    return mark;
}

static bool is_sound(struct span mark)
{
    if (mark.len <= SUM_BYTES) {
        return false;
    }
    char sum[SUM_BYTES + 1];
    snprintf(sum, sizeof(sum), "%08x\n", crc32c(0, mark.ptr, mark.len - SUM_BYTES));
    return memcmp(mark.ptr + mark.len - SUM_BYTES, sum, SUM_BYTES) == 0;
}

static enum rc read_mark(struct disk *d, const uint8_t *store_id, const char *folder, enum mark_state *out)
{
    char path[32];
    snprintf(path, sizeof(path), "%s/" DISK_FOLDER_MARK, folder);
    uint8_t *bytes = NULL;
    size_t len = 0;
    const enum rc rc = disk_read_all(d, path, MARK_BYTES_MAX, &bytes, &len);
    *out = rc == RC_NO_FILE ? MARK_ABSENT : MARK_ILLEGIBLE;
    if (rc == RC_OK && is_sound(span_of(bytes, len))) {
        struct buf own = mark_of(store_id, folder);
        *out = span_equal(buf_span(&own), span_of(bytes, len)) ? MARK_OWN : MARK_FOREIGN;
        buf_deinit(&own);
    }
    free(bytes);
    return rc == RC_NO_FILE || rc == RC_TOO_LARGE ? RC_OK : rc;
}

// A mount point may hold files of others, such as a .keep.
static void note_if_ours(void *has_files, const char *name)
{
    static const char *const prefixes[] = {"wal-",    "seg-",     "groups-", "reserve",
                                           "CURRENT", "identity", "boot",    "used"};
    for (size_t i = 0; i < sizeof(prefixes) / sizeof(prefixes[0]); i++) {
        *(bool *)has_files |= span_starts_with(span_str(name), prefixes[i]);
    }
    *(bool *)has_files |= strlen(name) == 2 && strspn(name, "0123456789abcdef") == 2;  // A folder of streams.
}

static enum rc check_folder(struct cluster *n, const char *folder, bool is_needed, struct buf *error)
{
    const char *dir = n->config->data_dir;
    enum mark_state state;
    TRY(read_mark(n->disk, n->identity.store_id, folder, &state));
    // An older release leaves the marks as they are when it gives the directory a new id.
    if (state == MARK_FOREIGN && n->identity.has_marked_folders) {
        buf_printf(
            error,
            "%s/%s is marked as another node's, or as another folder. Nothing was changed. Mount the right "
            "volume there and start the node again. If this is the right one, empty its "
            "file " DISK_FOLDER_MARK,
            dir, folder);
        return RC_CONFLICT;
    }
    // Recovery notices what the other folders lack, but a stream without files would start again at offset 0.
    const bool needs_files = state == MARK_ABSENT || (state == MARK_OWN && strcmp(folder, CHUNK_ROOT) == 0);
    if (!needs_files || !is_needed) {
        return RC_OK;
    }
    bool has_files = false;
    const enum rc rc = n->disk->list(n->disk, folder, note_if_ours, &has_files);
    if (has_files || (rc != RC_OK && rc != RC_NO_FILE)) {
        return rc;
    }
    // force_boot gives up what somebody has removed, but not what may only be waiting to be mounted.
    const bool is_like_mount_point = rc == RC_OK && state == MARK_ABSENT && n->identity.has_marked_folders;
    if (n->force.is_asked && !is_like_mount_point) {
        return RC_OK;
    }
    if (state == MARK_OWN) {
        buf_printf(error,
                   "%s/%s is empty except for its file " DISK_FOLDER_MARK
                   ". Nothing was changed. Put its content back and start the node again. Only if that is "
                   "lost for good, empty that file to go on without it",
                   dir, folder);
        return RC_CONFLICT;
    }
    buf_printf(
        error,
        "%s/%s is %s, so its volume may not be mounted. Nothing was changed. Mount it and start the node "
        "again. Only if its content is lost for good, create the empty file %s/%s/" DISK_FOLDER_MARK
        " to go on without it",
        dir, folder, rc == RC_OK ? "empty" : "missing", dir, folder);
    return RC_CONFLICT;
}

// Whether every release has put a file into the folder by the time that the node has this identity.
static bool is_always_used(const struct cluster *n, const char *folder)
{
    if (strcmp(folder, CHUNK_ROOT) == 0) {
        // This rule is frozen. Older releases made this folder in data that they set aside only if there was
        // a stream.
        const bool was_set_aside = strstr(n->config->data_dir, "set-aside-") != NULL;
        return feature_is_enabled(FEATURE_STREAMS, n->identity.level) && !was_set_aside;
    }
    return strcmp(folder, "wal") == 0;
}

enum rc folder_marks_check(struct cluster *n, struct buf *error)
{
    const struct identity *id = &n->identity;
    for (size_t i = 0; !identity_is_blank(id) && i < FOLDERS; i++) {
        const bool is_needed = id->has_marked_folders || is_always_used(n, folders[i]);
        TRY(check_folder(n, folders[i], is_needed, error));
    }
    return RC_OK;
}

enum rc folder_marks_check_segments(struct cluster *n, struct buf *error)
{
    return check_folder(n, "seg", true, error);
}

enum rc folder_marks_check_replacement(struct cluster *n, struct buf *error)
{
    struct note note;
    const enum rc rc = note_read(n->disk, &note);
    if (rc != RC_OK || !note.has_store_id || (note.kind != NOTE_WIPE && note.kind != NOTE_JOIN)) {
        return host_error_is_temporary(rc) ? rc : RC_OK;
    }
    enum mark_state states[FOLDERS];
    bool has_marks = false;
    for (size_t i = 0; i < FOLDERS; i++) {
        TRY(read_mark(n->disk, note.store_id, folders[i], &states[i]));
        has_marks |= states[i] == MARK_OWN || states[i] == MARK_FOREIGN;
    }
    for (size_t i = 0; has_marks && i < FOLDERS; i++) {
        if (states[i] == MARK_ABSENT) {
            TRY(check_folder(n, folders[i], true, error));
        }
    }
    return RC_OK;
}

enum rc folder_marks_write(struct disk *d, const uint8_t *store_id)
{
    TRY(chunk_boot_create(d));  // So that streams/ never holds its mark alone.
    for (size_t i = 0; i < FOLDERS; i++) {
        enum mark_state state;
        TRY(read_mark(d, store_id, folders[i], &state));
        if (state == MARK_OWN) {
            TRY(d->sync_dir(d, folders[i]));  // A process that was killed may have left the name unsynced.
            continue;
        }
        TRY(d->make_dir(d, folders[i]));
        struct buf mark = mark_of(store_id, folders[i]);
        const enum rc rc = disk_replace(d, folders[i], DISK_FOLDER_MARK, buf_span(&mark));
        buf_deinit(&mark);
        TRY(rc);
    }
    return d->sync_dir(d, ".");
}
