// SPDX-License-Identifier: Apache-2.0
// kv on LMDB, and its generations on disk.
//
// Layout below the metastore's directory: `gen-N/` is an LMDB environment (data.mdb, lock.mdb), `CURRENT` is
// the text "N\n" and names the published one. A snapshot install fills a new generation and publishes it by
// replacing CURRENT (write aside, sync, rename, sync the directory); a crash before that leaves the old one
// in force (P11). MDB_NOMETASYNC: a commit syncs the data pages but not the page that names them, so a crash
// may fall back by a transaction or so, never into a mix; mdb_env_sync makes the last commit durable.
// MDB_NOTLS: readers move between threads (begun on the meta thread, walked on the cold one). Never
// MDB_NOSYNC (decision 12). A commit that meets a full disk loses its transaction, whose commands were
// answered already (the Raft log has them): so its blocks are allocated before it is begun, and without room it waits.
// If it meets a shortage all the same, as it may where a file system copies on write, its changes are made again.
// LMDB has no checksums: rows carry their own (tree_rows.c), and kv_lmdb_guard
// turns what a damaged file does to the library (faults, failed checks) into RC_CORRUPT while the start-up
// check reads everything once. This is a driver: in metastore/, only the kv_lmdb files call the file system.
#include "metastore/kv.h"
#include "metastore/kv_lmdb_folders.h"
#include "metastore/kv_lmdb_pages.h"
#include "metastore/kv_lmdb_redo.h"
#include "node/base/file_space.h"
#include "node/base/host_trouble.h"
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/retry.h"
#include "node/base/steps.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <lmdb.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

struct kv_lmdb {
    struct kv kv;
    MDB_env *env;
    MDB_dbi dbi[KV_TABLES];
    char *dir;  // Owned; the metastore's directory.
    uint64_t generation;
    bool is_incomplete;  // A commit was dropped, for nobody waited: what this says must not be found again.
    uint64_t allocated;  // Bytes of data.mdb that have blocks.
    _Atomic uint32_t shared_readers;  // Open read transactions, which any thread may end. Sequentially consistent.
};

struct lmdb_txn {
    struct kv_txn txn;
    MDB_txn *mdb;
    MDB_cursor *cursor[KV_TABLES];  // Opened on first use.
    uint64_t put_bytes;             // Keys and values, so far.
    uint64_t changes;               // Rows put and removed, so far.
    uint64_t leaves, branches;      // Pages of the tables when it began; a write transaction's.
    struct buf redo;                // Its changes: u8 table, u8 whether it is a put, str16 key, str32 value.
};

static const char *const table_names[KV_TABLES] = {
    [KV_META] = "meta",   [KV_NODE] = "node", [KV_BY_ID] = "by_id", [KV_KW] = "kw",
    [KV_KWREV] = "kwrev", [KV_TRIG] = "trig", [KV_DEDUP] = "dedup",
};

static _Atomic bool shared_is_short;    // Of the process: its stores share a disk. Relaxed: a gauge.

static void set_short(bool is_short)
{
    atomic_store_explicit(&shared_is_short, is_short, memory_order_relaxed);
}

// The result for an errno. `verb` is followed by "the metadata store" in messages.
static enum rc rc_of_host(enum host_call call, int error, const char *verb)
{
    const enum rc rc = host_trouble_report(call, error, verb, "the metadata store");
    set_short(rc == RC_NO_SPACE);
    if (!host_error_is_temporary(rc)) {
        log_error("cannot %s the metadata store: %s", verb, strerror(error));
    }
    return rc;
}

static enum rc rc_of(int e)
{
    switch (e) {
    case MDB_SUCCESS:
        return RC_OK;
    case MDB_NOTFOUND:
        return RC_NOT_FOUND;
    case MDB_MAP_FULL:
        return RC_FULL;
    case MDB_PANIC:
    case MDB_TXN_FULL:
    case MDB_READERS_FULL:
        log_error("metadata store: lmdb: %s", mdb_strerror(e));
        return RC_IO;
    default:
        if (e > 0 && e != EINVAL) {
            return rc_of_host(HOST_CALL_WRITE, e, "write");
        }
        // LMDB's own codes say that what it found makes no sense, and so does EINVAL.
        log_error("metadata store: lmdb: %s", mdb_strerror(e));
        return RC_CORRUPT;
    }
}

static MDB_val val_of(struct span s)
{
    return (MDB_val){.mv_size = s.len, .mv_data = (void *)s.ptr};
}

static struct span span_of_val(MDB_val v)
{
    return span_of(v.mv_data, v.mv_size);
}

// ---- transactions -----------------------------------------------------------------------------------------

static enum rc lmdb_begin(struct kv *kv, bool is_write, struct kv_txn **out)
{
    struct kv_lmdb *k = container_of(kv, struct kv_lmdb, kv);
    struct lmdb_txn *t = mem_zalloc(sizeof(*t));
    t->txn = (struct kv_txn){.kv = kv, .is_write = is_write};
    const enum rc rc = rc_of(mdb_txn_begin(k->env, NULL, is_write ? 0 : MDB_RDONLY, &t->mdb));
    if (rc != RC_OK) {
        free(t);
        return rc;
    }
    for (int i = 0; is_write && i < KV_TABLES; i++) {
        MDB_stat s;
        if (mdb_stat(t->mdb, k->dbi[i], &s) == MDB_SUCCESS) {
            t->leaves += s.ms_leaf_pages + s.ms_overflow_pages;
            t->branches += s.ms_branch_pages;
        }
    }
    atomic_fetch_add(&k->shared_readers, !is_write);
    *out = &t->txn;
    return RC_OK;
}

static MDB_dbi dbi_of(const struct lmdb_txn *t, enum kv_table table)
{
    return container_of(t->txn.kv, struct kv_lmdb, kv)->dbi[table];
}

static enum rc lmdb_get(struct kv_txn *txn, enum kv_table table, struct span key, struct span *value)
{
    steps_add(STEPS_FOR_STORED_RECORD);
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    MDB_val k = val_of(key);
    MDB_val v;
    TRY(rc_of(mdb_get(t->mdb, dbi_of(t, table), &k, &v)));
    *value = span_of_val(v);
    return RC_OK;
}

// LMDB returns EIO for a short write too, which means a lack of space. Only a call that has failed sets errno.
static int commit_txn(MDB_txn *txn)
{
    errno = 0;
    const int e = mdb_txn_commit(txn);
    return e == EIO && errno == 0 ? ENOSPC : e;
}

static void close_cursors(struct lmdb_txn *t)
{
    for (int i = 0; i < KV_TABLES; i++) {
        if (t->cursor[i]) {
            mdb_cursor_close(t->cursor[i]);
            t->cursor[i] = NULL;
        }
    }
}

// Passes on the result of a put or a removal, but gets past a full map.
static enum rc finish_write(struct lmdb_txn *t, int e)
{
    struct kv_lmdb *k = container_of(t->txn.kv, struct kv_lmdb, kv);
    if (e == MDB_MAP_FULL) {
        close_cursors(t);
        mdb_txn_abort(t->mdb);
        t->mdb = NULL;
    }
    while (e == MDB_MAP_FULL && kv_lmdb_grow_or_pause(k->env, atomic_load(&k->shared_readers))) {
        e = kv_lmdb_redo(k->env, k->dbi, buf_span(&t->redo), &t->mdb);
    }
    return rc_of(e);
}

static enum rc lmdb_put(struct kv_txn *txn, enum kv_table table, struct span key, struct span value)
{
    steps_add(STEPS_FOR_STORED_RECORD);
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    assert(txn->is_write);
    assert(key.len > 0 && key.len <= KV_KEY_MAX);
    MDB_val k = val_of(key);
    MDB_val v = val_of(value);
    t->put_bytes += key.len + value.len;
    t->changes++;
    kv_lmdb_note_change(&t->redo, table, true, key, value);
    return finish_write(t, mdb_put(t->mdb, dbi_of(t, table), &k, &v, 0));
}

static enum rc lmdb_remove(struct kv_txn *txn, enum kv_table table, struct span key)
{
    steps_add(STEPS_FOR_STORED_RECORD);
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    assert(txn->is_write);
    MDB_val k = val_of(key);
    t->changes++;
    kv_lmdb_note_change(&t->redo, table, false, key, span_str(""));
    return finish_write(t, mdb_del(t->mdb, dbi_of(t, table), &k, NULL));
}

static enum rc lmdb_next(struct kv_txn *txn, enum kv_table table, struct span from, bool is_after,
                         struct span *key, struct span *value)
{
    steps_add(STEPS_FOR_STORED_RECORD);
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    MDB_cursor **cursor = &t->cursor[table];
    if (!*cursor) {
        TRY(rc_of(mdb_cursor_open(t->mdb, dbi_of(t, table), cursor)));
    }
    MDB_val k = val_of(from);
    MDB_val v;
    // LMDB refuses to seek to an empty key.
    int e = mdb_cursor_get(*cursor, &k, &v, from.len == 0 ? MDB_FIRST : MDB_SET_RANGE);
    if (e == MDB_SUCCESS && is_after && from.len > 0 && k.mv_size == from.len &&
        memcmp(k.mv_data, from.ptr, from.len) == 0) {
        e = mdb_cursor_get(*cursor, &k, &v, MDB_NEXT);
    }
    TRY(rc_of(e));
    *key = span_of_val(k);
    *value = span_of_val(v);
    return RC_OK;
}

// ---- room -------------------------------------------------------------------------------------------------

enum {
    // A commit is begun only with so much allocated behind the last page in use: a bit, thrice what was put, for pages
    // are split, and a copy of each page that a change may have touched (room_needed). What a commit frees is used by
    // the one after the next, or, while somebody reads, by none.
    COMMIT_BYTES = 1 << 20,
    COMMIT_FACTOR = 3,
    SPARE_BYTES = 2 << 20,  // Allocated beyond that if the disk has it, so that deletions go on when it is full.
    DEPTH = 4,  // Of branches above a leaf.
    LOCK_BYTES = 64 << 10,  // More than LMDB's table of readers.
};

static _Atomic bool shared_is_hurried;  // No waiting any more (release, acquire).

static int allocate_file(int fd, uint64_t bytes)
{
    return fallocate(fd, FALLOC_FL_KEEP_SIZE, 0, (off_t)bytes) == 0 ? 0 : errno;
}
static int (*allocate)(int fd, uint64_t bytes) = allocate_file;

void kv_lmdb_set_allocate(int (*fn)(int fd, uint64_t bytes))
{
    allocate = fn ? fn : allocate_file;
}

// Without fallocate the file grows by zeros, which LMDB ignores behind its last page. It would refuse them in
// a new file, so there they only prove that the space is free.
static int allocate_or_fill(int fd, uint64_t bytes, bool must_stay_empty)
{
    int error = allocate(fd, bytes);
    if (error == EOPNOTSUPP || error == ENOSYS || error == EINVAL) {
        error = file_space_fill(fd, bytes);
        if (must_stay_empty && ftruncate(fd, 0) != 0) {
            return ENOSPC;  // The caller makes a new file.
        }
    }
    return error;
}

static bool (*more_room)(void *ctx, uint64_t bytes);
static void *more_room_ctx;

void kv_lmdb_set_more_room(bool (*fn)(void *ctx, uint64_t bytes), void *ctx)
{
    more_room = fn;
    more_room_ctx = ctx;
}

static bool ask_for_room(uint64_t bytes)
{
    return more_room != NULL && more_room(more_room_ctx, bytes);
}

static bool means_full(int error)
{
    return host_error_rc(HOST_CALL_ACCESS, error) == RC_NO_SPACE;
}

bool kv_lmdb_is_short(void)
{
    return atomic_load_explicit(&shared_is_short, memory_order_relaxed);
}

void kv_lmdb_stop_waiting(void)
{
    atomic_store_explicit(&shared_is_hurried, true, memory_order_release);
}

// Whether `need` bytes are allocated behind the last page in use as of the last commit.
static bool has_room(struct kv_lmdb *k, uint64_t need)
{
    MDB_envinfo info;
    MDB_stat s;
    mdb_filehandle_t fd;
    if (mdb_env_info(k->env, &info) != 0 || mdb_env_stat(k->env, &s) != 0 ||
        mdb_env_get_fd(k->env, &fd) != 0) {
        return true;
    }
    const uint64_t end = (info.me_last_pgno + 1) * s.ms_psize + need;
    if (k->allocated >= end + SPARE_BYTES / 2) {
        return true;
    }
    uint64_t wanted = end + SPARE_BYTES;
    int e = allocate_or_fill(fd, wanted, false);
    if (means_full(e)) {
        wanted = end > k->allocated ? end : k->allocated;
        do {
            e = k->allocated >= end ? 0 : allocate_or_fill(fd, end, false);
        } while (means_full(e) && ask_for_room(need));
    }
    if (e == 0) {
        k->allocated = wanted;
        set_short(false);
        return true;
    }
    return rc_of_host(HOST_CALL_ACCESS, e, "allocate") != RC_NO_SPACE;  // After another error the commit may still fit.
}

bool kv_lmdb_pause(bool is_first)
{
    const struct timespec pause = {.tv_nsec = (long)retry_shortest_ns(RETRY_FAILED)};
    if (is_first && kv_lmdb_is_short()) {
        log_error("metadata store: the disk is full: changes wait until there is room");
    }
    if (atomic_load_explicit(&shared_is_hurried, memory_order_acquire)) {
        return false;
    }
    nanosleep(&pause, NULL);
    return true;
}

// False: there is none, and nobody waits any more.
static bool room_wait(struct kv_lmdb *k, uint64_t need)
{
    for (bool is_first = true; !has_room(k, need); is_first = false) {
        if (k->kv.is_tentative || !kv_lmdb_pause(is_first)) {
            return false;
        }
    }
    return true;
}

// Gives a file of a few pages its blocks before it is written. Only a lack of space is an error.
static enum rc allocate_small(int fd, uint64_t bytes, bool must_stay_empty)
{
    const bool is_full = means_full(allocate_or_fill(fd, bytes, must_stay_empty));
    set_short(is_full);
    return is_full ? RC_NO_SPACE : RC_OK;
}

static uint64_t room_needed(struct kv_lmdb *k, const struct lmdb_txn *t)
{
    MDB_stat s;
    const uint64_t page = mdb_env_stat(k->env, &s) == 0 ? s.ms_psize : 4096;
    const uint64_t copied = min_u64(t->changes, t->leaves) + min_u64(t->changes * DEPTH, t->branches);
    return COMMIT_BYTES + COMMIT_FACTOR * t->put_bytes + page * copied;
}

// Returns false if nobody waits any more.
static bool prepare_next_commit(struct kv_lmdb *k, const struct lmdb_txn *t, int error, bool is_first)
{
    if (error == MDB_MAP_FULL) {
        return kv_lmdb_grow_or_pause(k->env, atomic_load(&k->shared_readers));
    }
    if (means_full(error) && ask_for_room(room_needed(k, t))) {
        return true;
    }
    return !k->kv.is_tentative && kv_lmdb_pause(is_first);
}

static enum rc commit_or_redo(struct kv_lmdb *k, struct lmdb_txn *t)
{
    int e = commit_txn(t->mdb);
    for (bool is_first = true; e == MDB_MAP_FULL || (e > 0 && host_error_is_temporary(rc_of(e))); is_first = false) {
        if (!prepare_next_commit(k, t, e, is_first)) {
            k->is_incomplete = true;
            return k->kv.is_tentative ? rc_of(e) : RC_OK;
        }
        e = kv_lmdb_redo(k->env, k->dbi, buf_span(&t->redo), &t->mdb);
        e = e == MDB_SUCCESS ? commit_txn(t->mdb) : e;
    }
    set_short(false);
    return rc_of(e);
}

static enum rc lmdb_commit(struct kv_txn *txn)
{
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    assert(txn->is_write);
    close_cursors(t);
    struct kv_lmdb *k = container_of(txn->kv, struct kv_lmdb, kv);
    enum rc rc = RC_OK;
    if (!k->is_incomplete && room_wait(k, room_needed(k, t))) {
        rc = commit_or_redo(k, t);
    } else {
        k->is_incomplete = true;
        mdb_txn_abort(t->mdb);
        rc = k->kv.is_tentative ? RC_NO_SPACE : RC_OK;
    }
    buf_deinit(&t->redo);
    free(t);
    return rc;
}

static void lmdb_abort(struct kv_txn *txn)
{
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    close_cursors(t);
    mdb_txn_abort(t->mdb);
    atomic_fetch_sub(&container_of(txn->kv, struct kv_lmdb, kv)->shared_readers, !txn->is_write);
    buf_deinit(&t->redo);
    free(t);
}

static enum rc lmdb_sync(struct kv *kv)
{
    return rc_of(mdb_env_sync(container_of(kv, struct kv_lmdb, kv)->env, 1));
}

// Pages in use; free pages, which the file keeps for reuse, do not count.
static uint64_t lmdb_size(struct kv_txn *txn)
{
    struct lmdb_txn *t = container_of(txn, struct lmdb_txn, txn);
    uint64_t bytes = 0;
    for (int i = 0; i < KV_TABLES; i++) {
        MDB_stat s;
        if (mdb_stat(t->mdb, dbi_of(t, (enum kv_table)i), &s) == MDB_SUCCESS) {
            bytes += (uint64_t)s.ms_psize * (s.ms_branch_pages + s.ms_leaf_pages + s.ms_overflow_pages);
        }
    }
    return bytes;
}

// ---- generations ------------------------------------------------------------------------------------------

static void path_of(char out[PATH_MAX], const char *dir, const char *format, uint64_t generation)
{
    char name[64];
    snprintf(name, sizeof(name), format, (unsigned long long)generation);
    const int n = snprintf(out, PATH_MAX, "%s/%s", dir, name);
    assert(n > 0 && n < PATH_MAX);
}

static enum rc rc_of_errno(const char *verb)
{
    return rc_of_host(HOST_CALL_ACCESS, errno, verb);
}

static enum rc dir_sync(const char *dir)
{
    const int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return rc_of_errno("open a directory of");
    }
    const int e = fsync(fd);
    const enum rc rc = e == 0 ? RC_OK : rc_of_host(HOST_CALL_SYNC, errno, "sync a directory of");
    close(fd);
    return rc;
}

static enum rc dir_make(const char *dir)
{
    if (mkdir(dir, 0700) != 0) {
        return errno == EEXIST ? RC_OK : rc_of_errno("create a directory of");
    }
    char parent[PATH_MAX];
    path_of(parent, dir, "..", 0);
    return dir_sync(parent);
}

// RC_NO_FILE: never published. RC_CORRUPT: there is a CURRENT, but it says nothing sensible.
static enum rc current_read(const char *dir, uint64_t *generation)
{
    char path[PATH_MAX];
    path_of(path, dir, "CURRENT", 0);
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT ? RC_NO_FILE : rc_of_errno("open CURRENT of");
    }
    char text[32];
    const ssize_t n = pread(fd, text, sizeof(text) - 1, 0);
    const enum rc rc = n < 0 ? rc_of_errno("read CURRENT of") : RC_OK;
    close(fd);
    if (n < 0) {
        return rc;
    }
    text[n] = '\0';
    char *end;
    *generation = strtoull(text, &end, 10);
    return n >= 2 && text[0] >= '1' && text[0] <= '9' && strcmp(end, "\n") == 0 ? RC_OK : RC_CORRUPT;
}

static enum rc current_write(struct kv_lmdb *k)
{
    const char *dir = k->dir;
    char text[32];
    const int n = snprintf(text, sizeof(text), "%llu\n", (unsigned long long)k->generation);
    char aside[PATH_MAX];
    char path[PATH_MAX];
    path_of(aside, dir, "CURRENT.tmp", 0);
    path_of(path, dir, "CURRENT", 0);
    const int fd = open(aside, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return rc_of_errno("open CURRENT.tmp of");
    }
    enum rc rc = allocate_small(fd, (uint64_t)n, false);
    errno = ENOSPC;  // For a short write.
    if (rc == RC_OK && (pwrite(fd, text, (size_t)n, 0) != n || fsync(fd) != 0)) {
        rc = rc_of_host(HOST_CALL_WRITE, errno, "write CURRENT.tmp of");
    }
    close(fd);
    if (rc == RC_OK && rename(aside, path) != 0) {
        rc = rc_of_errno("rename CURRENT.tmp of");
    }
    if (rc != RC_OK) {
        unlink(aside);
        return rc;
    }
    k->kv.is_tentative = false;  // CURRENT names it now, even if the sync fails.
    return dir_sync(dir);
}

enum rc kv_lmdb_forget(const char *dir)
{
    char path[PATH_MAX];
    path_of(path, dir, "CURRENT", 0);
    if (unlink(path) != 0 && errno != ENOENT) {
        return rc_of_errno("remove CURRENT of");
    }
    return dir_sync(dir);
}

// A later generation may be receiving a snapshot.
static void remove_if_older(const char *dir, uint64_t generation, uint64_t keep)
{
    if (generation < keep) {
        generation_remove(dir, generation);
    }
}

// An interrupted kv_publish may not have synced CURRENT.
static void remove_if_left_over(const char *dir, uint64_t generation, uint64_t keep)
{
    if (generation != keep && dir_sync(dir) == RC_OK) {
        generation_remove(dir, generation);
    }
}

static void lmdb_close(struct kv *kv)
{
    struct kv_lmdb *k = container_of(kv, struct kv_lmdb, kv);
    mdb_env_close(k->env);
    if (kv->is_tentative) {
        generation_remove(k->dir, k->generation);
    }
    free(k->dir);
    free(k);
}

// The leader refuses what would fill `map_bytes` by the pages of its own store. The same rows may take more of them
// elsewhere: LMDB merges pages that are less than a quarter full. Address space costs nothing.
enum { MAP_SPARE = 4 };

// Some hosts, such as emulators, refuse a large map. The store then gets the largest one that they allow.
static enum rc env_map(struct kv_lmdb *k, uint64_t wanted_bytes, enum lmdb_file_state state)
{
    enum { MAP_BYTES_MIN = 64 << 20 };
    char path[PATH_MAX];
    path_of(path, k->dir, "gen-%llu", k->generation);
    for (uint64_t bytes = wanted_bytes;; bytes /= 2) {
        TRY(rc_of(mdb_env_create(&k->env)));
        TRY(rc_of(mdb_env_set_mapsize(k->env, bytes)));
        TRY(rc_of(mdb_env_set_maxdbs(k->env, KV_TABLES)));
        const int error = mdb_env_open(k->env, path, MDB_NOMETASYNC | MDB_NOTLS, 0600);
        if (error == 0 && bytes < wanted_bytes) {
            log_warning("metadata store: this host allows a map of only %llu MiB", (unsigned long long)(bytes >> 20));
        }
        if (error != ENOMEM || bytes <= MAP_BYTES_MIN) {
            if (state == LMDB_FILE_OVERSIZED && (error == EFBIG || error == ENOMEM)) {
                return RC_CORRUPT;  // The file asks for a map that is larger than any file.
            }
            return error > 0 && error != EINVAL ? rc_of_host(HOST_CALL_ACCESS, error, "open") : rc_of(error);
        }
        mdb_env_close(k->env);
        k->env = NULL;
    }
}

static enum rc check_structure(struct kv_lmdb *k, enum lmdb_file_state *state)
{
    char path[PATH_MAX];
    path_of(path, k->dir, "gen-%llu/data.mdb", k->generation);
    const int error = kv_lmdb_check_pages(path, state);
    if (error != 0) {
        return rc_of_host(HOST_CALL_ACCESS, error, "read");
    }
    k->kv.has_damaged_structure = *state != LMDB_FILE_INTACT;
    return *state == LMDB_FILE_STALE ? RC_CORRUPT : RC_OK;
}

static enum rc env_open(struct kv_lmdb *k, uint64_t map_bytes, bool is_new)
{
    enum lmdb_file_state state = LMDB_FILE_INTACT;
    if (!is_new) {
        TRY(check_structure(k, &state));
    }
    TRY(env_map(k, map_bytes * MAP_SPARE, state));
    MDB_txn *txn;
    TRY(rc_of(mdb_txn_begin(k->env, NULL, 0, &txn)));
    for (int i = 0; i < KV_TABLES; i++) {
        const enum rc rc = rc_of(mdb_dbi_open(txn, table_names[i], is_new ? MDB_CREATE : 0, &k->dbi[i]));
        if (rc != RC_OK) {
            mdb_txn_abort(txn);
            return rc == RC_NOT_FOUND ? RC_CORRUPT : rc;
        }
    }
    return rc_of(commit_txn(txn));
}

static enum rc lmdb_publish(struct kv *kv)
{
    struct kv_lmdb *k = container_of(kv, struct kv_lmdb, kv);
    if (k->is_incomplete) {
        return RC_NO_SPACE;
    }
    const enum rc rc = lmdb_sync(kv);
    if (rc != RC_OK) {
        return RC_IO;  // Never to be tried again, whatever it was: pages may be lost.
    }
    char path[PATH_MAX];
    path_of(path, k->dir, "gen-%llu", k->generation);
    TRY(dir_sync(path));
    TRY(dir_sync(k->dir));
    enum rc written;
    do {
        written = current_write(k);
    } while (written == RC_NO_SPACE && ask_for_room(LOCK_BYTES));
    TRY(written);
    generations_each(k->dir, remove_if_older, k->generation);
    return RC_OK;
}

struct open_args {
    struct kv_lmdb *k;
    uint64_t map_bytes;
    bool is_new;
};

static enum rc open_guarded(void *ctx)
{
    struct open_args *a = ctx;
    return env_open(a->k, a->map_bytes, a->is_new);
}

static enum rc generation_open(const char *dir, uint64_t generation, uint64_t map_bytes, bool is_new, struct kv **out)
{
    static const struct kv_ops ops = {
        .begin = lmdb_begin,
        .get = lmdb_get,
        .put = lmdb_put,
        .remove = lmdb_remove,
        .next = lmdb_next,
        .commit = lmdb_commit,
        .abort = lmdb_abort,
        .sync = lmdb_sync,
        .size = lmdb_size,
        .publish = lmdb_publish,
        .close = lmdb_close,
    };
    struct kv_lmdb *k = mem_zalloc(sizeof(*k));
    k->kv.ops = &ops;
    k->dir = mem_strndup(dir, strlen(dir));
    k->generation = generation;
    bool is_lost;
    const enum rc rc = kv_lmdb_guard(open_guarded, &(struct open_args){k, map_bytes, is_new}, &is_lost);
    if (rc != RC_OK) {
        if (k->env && !is_lost) {
            mdb_env_close(k->env);
        }
        free(k->dir);
        free(k);
        return rc;
    }
    *out = &k->kv;
    return RC_OK;
}

// LMDB writes both files before anything can wait for room, and dies of a lock file, which it maps, without blocks.
static enum rc generation_allocate(const char *dir, uint64_t generation, bool is_lock)
{
    char path[PATH_MAX];
    path_of(path, dir, is_lock ? "gen-%llu/lock.mdb" : "gen-%llu/data.mdb", generation);
    const int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return rc_of_errno("open a file of");
    }
    const enum rc rc = allocate_small(fd, is_lock ? LOCK_BYTES : COMMIT_BYTES, !is_lock);
    close(fd);
    return rc;
}

static enum rc generation_make(const char *dir, uint64_t map_bytes, struct kv **out)
{
    TRY(dir_make(dir));
    uint64_t current = 0;
    enum rc rc = current_read(dir, &current);
    if (host_error_is_temporary(rc)) {
        return rc;
    }
    if (rc != RC_OK) {
        current = 0;  // Damaged or absent: the new number only has to be new.
    }
    const uint64_t highest = generations_each(dir, NULL, 0);
    const uint64_t generation = (highest > current ? highest : current) + 1;
    char path[PATH_MAX];
    path_of(path, dir, "gen-%llu", generation);
    if (mkdir(path, 0700) != 0) {  // It exists if the listing has failed. kv_publish syncs the name.
        return rc_of_errno("create a directory of");
    }
    rc = generation_allocate(dir, generation, false);
    if (rc == RC_OK) {
        rc = generation_allocate(dir, generation, true);
    }
    if (rc == RC_OK) {
        rc = generation_open(dir, generation, map_bytes, true, out);
    }
    if (rc != RC_OK) {
        generation_remove(dir, generation);
    }
    return rc;
}

enum rc kv_lmdb_create(const char *dir, uint64_t map_bytes, struct kv **out)
{
    enum rc rc;
    do {
        rc = generation_make(dir, map_bytes, out);
    } while (rc == RC_NO_SPACE && ask_for_room(COMMIT_BYTES + LOCK_BYTES));
    return rc;
}

enum rc kv_lmdb_open(const char *dir, uint64_t map_bytes, struct kv **out)
{
    TRY(dir_make(dir));
    uint64_t generation;
    TRY(current_read(dir, &generation));
    char path[PATH_MAX];
    path_of(path, dir, "gen-%llu/data.mdb", generation);
    struct stat st;
    if (stat(path, &st) != 0) {
        return errno == ENOENT ? RC_CORRUPT : rc_of_errno("stat");
    }
    if (st.st_size == 0) {
        return RC_CORRUPT;  // LMDB would make an empty one.
    }
    enum rc rc;
    do {
        rc = generation_allocate(dir, generation, true);  // It may be a sparse copy.
    } while (rc == RC_NO_SPACE && ask_for_room(LOCK_BYTES));
    TRY(rc);
    TRY(generation_open(dir, generation, map_bytes, false, out));
    generations_each(dir, remove_if_left_over, generation);
    return RC_OK;
}
