// SPDX-License-Identifier: Apache-2.0
// Lists and removes the folders `gen-N` of kv_lmdb.c. What a failed call leaves behind is removed at a later
// start. Thread: any.
#pragma once
#include <stdint.h>

// Calls `each`, unless it is NULL, for every generation. Returns the highest number, or 0.
uint64_t generations_each(const char *dir, void (*each)(const char *dir, uint64_t generation, uint64_t keep),
                          uint64_t keep);
// A folder that holds foreign files stays.
void generation_remove(const char *dir, uint64_t generation);
