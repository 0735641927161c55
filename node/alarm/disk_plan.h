// SPDX-License-Identifier: Apache-2.0
// How much of its volume a node takes for WAL files and reserves, and how much it leaves free. Pure.
//
// The reserves are multiples of the size of a WAL file, so that size decides everything. It starts small and
// doubles with use, up to a limit that follows the volume. See docs/internals/storage.md, "A full disk".
#pragma once
#include <stdint.h>

struct disk_volume {
    uint64_t bytes;         // UINT64_MAX if it is not known.
    uint64_t memory_bytes;  // The node's memory if the volume keeps its files there, or else UINT64_MAX.
};

struct disk_plan {
    uint64_t file_bytes_min;  // A new node's WAL files have this size,
    uint64_t file_bytes_max;  // and they grow to this one. Unless the two are equal, both are powers of two.
    uint64_t free_limit_bytes;   // The default of disk_free_limit.
    uint64_t message_bytes_max;  // A larger message might never find room.
    bool is_size_known;
};

struct disk_use {
    uint64_t file_bytes;  // The present size of a WAL file.
    uint64_t
        data_bytes;  // What the WAL has written since the start, or what segments hold, whichever is more.
    uint64_t headroom_bytes;  // Free space above disk_free_limit.
};

// `fixed_file_bytes` is warren.wal_file_bytes, or 0 if that is not set.
struct disk_plan disk_plan_make(struct disk_volume volume, uint64_t fixed_file_bytes);
// The size that WAL files should have now. It is never less than the present one.
uint64_t disk_plan_file_bytes(const struct disk_plan *plan, const struct disk_use *use);

// The first reserve holds what one file's flush may write, and the file that the log may have to begin
// meanwhile.
uint64_t disk_plan_reserve_bytes(uint64_t file_bytes);
uint64_t disk_plan_last_reserve_bytes(uint64_t file_bytes);
// Both reserves, the open WAL file and the spare one.
uint64_t disk_plan_total_bytes(uint64_t file_bytes);
