// SPDX-License-Identifier: Apache-2.0
// The leader keeps the store well below the size of its own map. A map still fills on a node that has less
// address space than the leader, or while a snapshot keeps freed pages from being used again.
#include "metastore/kv_lmdb_redo.h"
#include "node/base/host_trouble.h"
#include "node/base/log.h"
#include "node/base/reader.h"
#include <stdlib.h>
#include <sys/mman.h>

void kv_lmdb_note_change(struct buf *changes, enum kv_table table, bool is_put, struct span key,
                         struct span value)
{
    buf_u8(changes, (uint8_t)table);
    buf_u8(changes, is_put);
    buf_str16(changes, key);
    buf_str32(changes, value);
}

static int redo_next(MDB_txn *txn, const MDB_dbi tables[KV_TABLES], struct reader *r)
{
    const MDB_dbi table = tables[reader_u8(r)];
    const bool is_put = reader_u8(r);
    const struct span key = reader_str16(r), value = reader_str32(r);
    assert(!r->is_bad);
    MDB_val k = {key.len, (void *)key.ptr}, v = {value.len, (void *)value.ptr};
    const int error = is_put ? mdb_put(txn, table, &k, &v, 0) : mdb_del(txn, table, &k, NULL);
    return error == MDB_NOTFOUND ? MDB_SUCCESS : error;
}

int kv_lmdb_redo(MDB_env *env, const MDB_dbi tables[KV_TABLES], struct span changes, MDB_txn **out)
{
    *out = NULL;
    int error = mdb_txn_begin(env, NULL, 0, out);
    for (struct reader r = reader_of(changes); error == MDB_SUCCESS && reader_left(&r) > 0;) {
        error = redo_next(*out, tables, &r);
    }
    if (error != MDB_SUCCESS) {
        mdb_txn_abort(*out);
        *out = NULL;
    }
    return error;
}

// LMDB drops the old map first, and cannot go on if the new one is refused. Trying it beside the old one also
// leaves that much address space to the rest of the node.
static bool can_map(size_t bytes)
{
    void *trial = mmap(NULL, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    return trial != MAP_FAILED && munmap(trial, bytes) == 0;
}

static bool grow(MDB_env *env)
{
    MDB_envinfo info;
    if (mdb_env_info(env, &info) != MDB_SUCCESS) {
        return false;
    }
    const size_t mib = ((info.me_mapsize + info.me_mapsize / 4) >> 20) + 1;
    if (!can_map(mib << 20)) {
        return false;
    }
    const int error = mdb_env_set_mapsize(env, mib << 20);
    if (error != MDB_SUCCESS) {
        log_critical("metadata store: cannot map it again: %s; the process ends", mdb_strerror(error));
        abort();
    }
    log_notice("metadata store: its memory map was full, and now has %zu MiB", mib);
    return true;
}

bool kv_lmdb_grow_or_pause(MDB_env *env, uint32_t readers)
{
    if (readers == 0 && grow(env)) {
        return true;
    }
    host_trouble_report_text(
        RC_EXHAUSTED, "the metadata store's memory map is full, so changes wait %s",
        readers > 0 ? "for the end of a snapshot"
                    : "until this node's limit of address space is raised (ulimit -v, LimitAS=)");
    return kv_lmdb_pause(false);
}
