// SPDX-License-Identifier: Apache-2.0
// The note in a data directory by which a node goes on with giving up its data and joining anew after a
// restart: file "rejoin".
// One line: "wipe|join NAME ADDRESS [STORE INCARNATION]" or "lost - - STORE INCARNATION"; see rejoin.c and lost.c.
// "reset - -" means that the data is being deleted for good (app.c).
//
// Start-up or worker 0; blocks for the disk.
#pragma once
#include "consensus/peer/hello.h"
#include "consensus/wal/disk.h"

#define NOTE_FILE "rejoin"
#define STALE_FILE "stale"  // Marks an old copy of a data directory (stale.c).
#define RESET_FILE "was-reset"  // From a reset until the node has joined a cluster (admission.c).

enum note_kind { NOTE_WIPE, NOTE_JOIN, NOTE_LOST, NOTE_RESET };
struct note {
    enum note_kind kind;
    char name[PEER_NAME_MAX + 1];  // Whose cluster is joined.
    char address[PEER_ADDRESS_MAX + 1];
    bool has_store_id;             // The blank directory is to have this identity: the cluster knows it already.
    uint8_t store_id[STORE_ID_BYTES];
    uint64_t incarnation;          // Last one used with it.
};

MUST_USE enum rc note_read(struct disk *d, struct note *out);  // RC_NO_FILE, RC_CORRUPT.
MUST_USE enum rc note_write(struct disk *d, const struct note *t);  // Durable when it returns.
MUST_USE enum rc note_remove(struct disk *d);                       // Durable likewise. RC_NO_FILE.
// Erases logs, segments, metadata, the mark of a failed disk and, last, the identity. May be repeated after a crash.
MUST_USE enum rc note_wipe(struct disk *d);
// Wipes, leaves RESET_FILE, and then removes the note.
MUST_USE enum rc note_finish_reset(struct disk *d);
// The number N of the directory set-aside-N that note_set_aside uses.
uint32_t note_aside_number(struct disk *d);
// As note_wipe, but moves the files to set-aside-N, which becomes a data directory of its own. Those of a directory on
// another file system go to set-aside-N inside that directory.
MUST_USE enum rc note_set_aside(struct disk *d, const char *data_dir);
