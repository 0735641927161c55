// SPDX-License-Identifier: Apache-2.0
// The files of Ra, the Raft library under Khepri and quorum queues.
//
// The servers of a Ra system share its *.wal files. Each has a folder with its `config`, the *.segment files
// into which its entries move from there, and its snapshots. Every failure is reported.
#pragma once
#include "node/tools/import/files/import_record.h"

enum { RA_BYTES_MAX = 1 << 30 };  // Of an entry or a snapshot.

struct ra_server {
    const char *system;  // The system's folder.
    const char *uid;     // The name of its own folder in that, and its name in the WAL.
    // If its `config` file is empty, this is NULL and the name is empty.
    const struct term *config;
    struct span name;
};
typedef enum rc ra_server_fn(void *ctx, const struct ra_server *server);
// Visits the servers of the systems in `parent`, which has a folder for the node's name. It may be absent.
MUST_USE enum rc ra_each_server(struct import_dir *dir, const char *parent, ra_server_fn *visit, void *ctx);

// Where an entry's term is.
struct ra_entry {
    uint64_t index, raft_term;
    uint64_t offset;
    uint32_t len;
    uint32_t crc;  // 0 if there is none, or if the entry was checked already.
};
// `uid` is empty in a segment. A result other than RC_OK ends the reading, and is passed on.
typedef enum rc ra_entry_fn(void *ctx, struct import_file *file, struct span uid,
                            const struct ra_entry *entry);

// Both visit the entries of all such files in a folder, in the order of their writing.
MUST_USE enum rc ra_each_wal_entry(struct import_dir *dir, const char *system, ra_entry_fn *visit, void *ctx);
MUST_USE enum rc ra_each_segment_entry(struct import_dir *dir, const char *folder, ra_entry_fn *visit,
                                       void *ctx);

// A decoded entry, with its memory. It starts as all zeros, and can be used again.
struct ra_decoded {
    const struct term *term;
    struct buf bytes;
    struct term_arena arena;
};
MUST_USE enum rc ra_entry_decode(struct import_file *file, const struct ra_entry *entry,
                                 struct ra_decoded *out);
void ra_decoded_deinit(struct ra_decoded *decoded);
