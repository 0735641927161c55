// SPDX-License-Identifier: Apache-2.0
#include "metastore/tree_stored.h"
#include "node/base/log.h"

enum { COPY_COMMIT_BYTES = 4 << 20 };

static enum rc verify(void *ctx)
{
    struct tree *t = ctx;
    TRY(tree_open(t, t->kv));
    return tree_verify(t);
}

void tree_close_stored(struct tree *t)
{
    struct kv *kv = t->kv;
    tree_close(t);
    kv_close(kv);
}

// Closes `kv` if it fails.
static enum rc open_verified(struct tree *t, struct kv *kv)
{
    *t = (struct tree){.kv = kv};
    bool is_lost;
    const enum rc rc = kv_lmdb_guard(verify, t, &is_lost);
    if (rc != RC_OK && !is_lost) {
        tree_close_stored(t);
    }
    return rc;
}

// Copies some of the rows after *key in one transaction. Returns RC_NOT_FOUND if they were the last.
static enum rc copy_some_rows(struct kv_txn *from, enum kv_table table, struct span *key, struct kv *to)
{
    struct kv_txn *txn;
    TRY(kv_begin(to, true, &txn));
    enum rc rc = RC_OK;
    for (size_t bytes = 0; rc == RC_OK && bytes < COPY_COMMIT_BYTES;) {
        struct span value;
        rc = kv_next(from, table, *key, true, key, &value);
        if (rc == RC_OK) {
            bytes += key->len + value.len;
            rc = kv_put(txn, table, *key, value);
        }
    }
    if (rc != RC_OK && rc != RC_NOT_FOUND) {
        kv_abort(txn);
        return rc;
    }
    TRY(kv_commit(txn));
    return rc;
}

static enum rc copy_rows(struct kv *from, struct kv *to)
{
    struct kv_txn *reader;
    TRY(kv_begin(from, false, &reader));
    enum rc rc = RC_NOT_FOUND;
    for (int table = 0; rc == RC_NOT_FOUND && table < KV_TABLES; table++) {
        struct span key = span_str("");
        do {
            rc = copy_some_rows(reader, (enum kv_table)table, &key, to);
        } while (rc == RC_OK);
    }
    kv_abort(reader);
    return rc == RC_NOT_FOUND ? RC_OK : rc;
}

static enum rc open_copy(struct tree *t, struct kv *original, const char *dir, uint64_t map_bytes)
{
    struct kv *copy;
    TRY(kv_lmdb_create(dir, map_bytes, &copy));
    copy->is_tentative = true;  // This may be the main thread or a worker, which must not wait for room.
    enum rc rc = copy_rows(original, copy);
    if (rc != RC_OK) {
        kv_close(copy);
        return rc;
    }
    TRY(open_verified(t, copy));
    rc = kv_publish(copy);
    if (rc != RC_OK) {
        tree_close_stored(t);
    }
    return rc;
}

// The caller repeats a repair for as long as a shortage lasts.
static void log_repair(const char *dir, enum rc rc)
{
    static enum rc last_rc;
    if (rc == RC_OK) {
        log_warning("metadata store: its file was damaged, but all entries are intact; they were copied to a "
                    "new file");
    } else if (rc != last_rc) {
        log_error("metadata store: its file in %s is damaged, and the entries cannot be copied to a new file "
                  "(%s); all of them are intact, so keep that folder",
                  dir, rc_text(rc));
    }
    last_rc = rc;
}

enum rc tree_open_stored(struct tree *t, const char *dir, uint64_t map_bytes)
{
    struct kv *kv;
    TRY(kv_lmdb_open(dir, map_bytes, &kv));
    TRY(open_verified(t, kv));
    if (!kv->has_damaged_structure) {
        return RC_OK;
    }
    tree_close(t);
    enum rc rc = open_copy(t, kv, dir, map_bytes);
    if (rc == RC_CORRUPT || rc == RC_NO_FILE) {
        rc = RC_IO;  // It is the copy that has failed, so the caller must not give up the original.
    }
    kv_close(kv);
    log_repair(dir, rc);
    return rc;
}
