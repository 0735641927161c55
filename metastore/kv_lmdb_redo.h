// SPDX-License-Identifier: Apache-2.0
// LMDB loses a write transaction that meets a full map or disk, and kv_lmdb.c then makes it again.
// Thread: the writer's.
#pragma once
#include "metastore/kv.h"
#include <lmdb.h>

void kv_lmdb_note_change(struct buf *changes, enum kv_table table, bool is_put, struct span key,
                         struct span value);
// Makes the changes in a new transaction, which is NULL after a failure. Returns LMDB's code.
int kv_lmdb_redo(MDB_env *env, const MDB_dbi tables[KV_TABLES], struct span changes, MDB_txn **out);

// Enlarges the map, or reports a shortage and pauses. The caller then makes its changes again, unless the
// result is false, as that of kv_lmdb_pause. `readers` counts the open transactions, none of which may write.
bool kv_lmdb_grow_or_pause(MDB_env *env, uint32_t readers);
