// SPDX-License-Identifier: Apache-2.0
// The note "rejoin" (note.h). It goes before what it announces and stays until that is done, so a crash in
// between starts it over.
#include "node/cluster/note.h"
#include "consensus/chunklog/chunk_journal.h"
#include "node/cluster/progress.h"
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

enum { NOTE_BYTES_MAX = 1024 };

static const char *const kinds[] = {[NOTE_WIPE] = "wipe", [NOTE_JOIN] = "join", [NOTE_LOST] = "lost", [NOTE_RESET] = "reset"};

static bool parse_store_id(const char *hex, uint8_t *out)
{
    for (int i = 0; i < STORE_ID_BYTES; i++) {
        unsigned int byte;
        if (sscanf(hex + 2 * i, "%2x", &byte) != 1) {
            return false;
        }
        out[i] = (uint8_t)byte;
    }
    return true;
}

enum rc note_read(struct disk *d, struct note *out)
{
    uint8_t *bytes = NULL;
    size_t len = 0;
    TRY(disk_read_all(d, NOTE_FILE, NOTE_BYTES_MAX, &bytes, &len));
    char text[NOTE_BYTES_MAX + 1];
    memcpy(text, bytes, len);
    text[len] = '\0';
    free(bytes);
    *out = (struct note){.kind = NOTE_WIPE};
    char kind[8], store[2 * STORE_ID_BYTES + 1];
    unsigned long long incarnation = 0;
    const int fields = sscanf(text, "%7s %255s %300s %32s %llu", kind, out->name, out->address, store, &incarnation);
    out->has_store_id = fields == 5;
    out->incarnation = incarnation;
    bool is_known = false;
    for (int i = 0; fields >= 3 && i < (int)(sizeof(kinds) / sizeof(kinds[0])); i++) {
        if (strcmp(kind, kinds[i]) == 0) {
            out->kind = (enum note_kind)i;
            is_known = true;
        }
    }
    const bool is_good =
        is_known && (fields == 3 || fields == 5) &&
        (!out->has_store_id || (strlen(store) == 2 * STORE_ID_BYTES && parse_store_id(store, out->store_id)));
    return is_good ? RC_OK : RC_CORRUPT;
}

enum rc note_write(struct disk *d, const struct note *t)
{
    struct buf b = {0};
    buf_printf(&b, "%s %s %s", kinds[t->kind], t->name[0] ? t->name : "-", t->address[0] ? t->address : "-");
    if (t->has_store_id) {
        buf_printf(&b, " ");
        for (int i = 0; i < STORE_ID_BYTES; i++) {
            buf_printf(&b, "%02x", t->store_id[i]);
        }
        buf_printf(&b, " %llu", (unsigned long long)t->incarnation);
    }
    buf_printf(&b, "\n");
    enum rc rc = disk_replace(d, ".", NOTE_FILE, buf_span(&b));
    buf_deinit(&b);
    return rc;
}

enum rc note_remove(struct disk *d)
{
    TRY(d->unlink(d, NOTE_FILE));
    return d->sync_dir(d, ".");
}

// ---- wiping ------------------------------------------------------------------------------------------------------

struct wipe {
    struct disk *disk;
    const char *data_dir;  // NULL if files are deleted rather than set aside.
    char aside[32];
    const char *dir;
    bool keeps_marks;
    char to[128];  // Where the files of `dir` go; empty until it is made.
    enum rc rc;
};

static bool is_on_other_file_system(const char *data_dir, const char *dir)
{
    char path[4200];
    snprintf(path, sizeof(path), "%s/%s", data_dir, dir);
    struct stat top, own;
    return stat(data_dir, &top) == 0 && stat(path, &own) == 0 && top.st_dev != own.st_dev;
}

static enum rc make_destination(struct wipe *w)
{
    const bool is_apart = is_on_other_file_system(w->data_dir, w->dir);
    snprintf(w->to, sizeof(w->to), "%s/%s/", is_apart ? w->dir : w->aside, is_apart ? w->aside : w->dir);
    for (char *slash = w->to; (slash = strchr(slash, '/')); *slash++ = '/') {
        *slash = '\0';
        TRY(w->disk->make_dir(w->disk, w->to));
    }
    return RC_OK;
}

static enum rc take_file(struct wipe *w, const char *name)
{
    char path[600], to[600];
    snprintf(path, sizeof(path), "%s/%s", w->dir, name);
    if (!w->data_dir) {
        return w->disk->unlink(w->disk, path);
    }
    TRY(w->to[0] == '\0' ? make_destination(w) : RC_OK);
    snprintf(to, sizeof(to), "%s%s", w->to, name);
    return w->disk->rename(w->disk, path, to);
}

static void wipe_file(void *ctx, const char *name)
{
    struct wipe *w = ctx;
    if (w->keeps_marks && strcmp(name, DISK_FOLDER_MARK) == 0) {
        return;
    }
    enum rc rc = take_file(w, name);
    if (rc != RC_OK && rc != RC_NO_FILE && w->rc == RC_OK) {
        w->rc = rc;
    }
}

static enum rc sync_both(struct wipe *w)
{
    TRY(w->rc);
    TRY(w->to[0] != '\0' ? w->disk->sync_dir(w->disk, w->to) : RC_OK);
    return w->disk->sync_dir(w->disk, w->dir);
}

static enum rc wipe_dir(struct wipe *w, const char *dir)
{
    w->dir = dir;
    w->to[0] = '\0';
    enum rc rc = w->disk->list(w->disk, dir, wipe_file, w);
    if (rc == RC_NO_FILE) {
        return RC_OK;
    }
    TRY(rc);
    return sync_both(w);
}

static enum rc wipe_if_there(struct wipe *w, const char *path, const char *name)
{
    bool exists;
    TRY(disk_has_file(w->disk, path, &exists));
    if (exists) {
        wipe_file(w, name);
    }
    return w->rc;
}

static enum rc wipe_all(struct wipe *w)
{
    static const char *const dirs[] = {"wal", "seg", "meta"};
    for (size_t i = 0; i < sizeof(dirs) / sizeof(dirs[0]); i++) {
        TRY(wipe_dir(w, dirs[i]));
    }
    for (uint32_t bucket = 0; bucket < CHUNK_BUCKETS; bucket++) {
        TRY(wipe_dir(w, chunk_bucket_path(bucket).text));
    }
    w->dir = CHUNK_ROOT;
    w->to[0] = '\0';
    if (w->aside[0] != '\0') {  // A start refuses a folder of streams that has only its mark.
        TRY(wipe_if_there(w, CHUNK_ROOT "/boot", "boot"));
    }
    TRY(wipe_if_there(w, CHUNK_ROOT "/" CHUNK_JOURNAL_FIRST, CHUNK_JOURNAL_FIRST));
    TRY(wipe_if_there(w, CHUNK_ROOT "/" CHUNK_JOURNAL_SECOND, CHUNK_JOURNAL_SECOND));
    TRY(wipe_if_there(w, CHUNK_ROOT "/" DISK_FOLDER_MARK, DISK_FOLDER_MARK));
    // The identity last: without it what lies beside it counts as damage.
    static const char *const files[] = {CHUNK_JOURNAL_MARKER, "store.failed", STALE_FILE, PROGRESS_FILE,
                                        "metadata-members", "identity"};
    w->dir = ".";
    w->to[0] = '\0';
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
        TRY(wipe_if_there(w, files[i], files[i]));
    }
    return sync_both(w);
}

enum rc note_wipe(struct disk *d)
{
    return wipe_all(&(struct wipe){.disk = d, .keeps_marks = true});  // For folder_marks_check_replacement.
}

enum rc note_finish_reset(struct disk *d)
{
    TRY(wipe_all(&(struct wipe){.disk = d}));
    TRY(disk_replace(d, ".", RESET_FILE, span_str("")));
    return note_remove(d);
}

// The identity moves last, so a move that a crash interrupted goes on into the same directory.
static enum rc find_aside_number(struct disk *d, uint32_t *number)
{
    *number = 0;
    for (bool is_taken = true; is_taken;) {
        char path[64];
        snprintf(path, sizeof(path), "set-aside-%u/identity", ++*number);
        TRY(disk_has_file(d, path, &is_taken));
    }
    return RC_OK;
}

uint32_t note_aside_number(struct disk *d)
{
    uint32_t number;
    (void)find_aside_number(d, &number);  // It is only shown to the operator.
    return number;
}

enum rc note_set_aside(struct disk *d, const char *data_dir)
{
    struct wipe w = {.disk = d, .data_dir = data_dir};
    uint32_t number;
    TRY(find_aside_number(d, &number));
    snprintf(w.aside, sizeof(w.aside), "set-aside-%u", number);
    return wipe_all(&w);
}
