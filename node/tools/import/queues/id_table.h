// SPDX-License-Identifier: Apache-2.0
// Maps hashes to numbers, in about 10 MB of memory plus a quarter of a byte for each pair. It is filled,
// sealed and then searched. Beyond some 200,000 pairs it keeps 32 bytes for each in an unnamed file.
#pragma once
#include "node/base/buf.h"

// `scratch_folder` is borrowed until the table is destroyed.
struct id_table *id_table_create(const char *scratch_folder);
void id_table_destroy(struct id_table *t);
void id_table_add(struct id_table *t, uint64_t hash, uint64_t value);
void id_table_seal(struct id_table *t);
// Replaces the content of `values` by all those of the hash (u64 each), in ascending order.
void id_table_find(struct id_table *t, uint64_t hash, struct buf *values);
// Why the file could not be used, or NULL. After a failure nothing is found.
const char *id_table_failure(const struct id_table *t);
