// SPDX-License-Identifier: Apache-2.0
// Gives a state machine what a Ra server would recover: its newest saved state, and then each later entry.
//
// A single server commits its whole log when it starts, so no commit index is needed.
#pragma once
#include "node/tools/import/ra/ra_files.h"

// The terms are valid only during a call. A result other than RC_OK has been reported, and ends the replay.
struct ra_machine {
    enum rc (*restore)(void *ctx, const struct term *meta, const struct term *state,
                       struct import_place place);
    enum rc (*apply)(void *ctx, const struct term *entry, struct import_place place);
    void *ctx;
    struct term_arena *paths;  // Holds the paths of the places.
};

MUST_USE enum rc ra_replay(struct import_dir *dir, const struct ra_server *server,
                           const struct ra_machine *machine);
// Decodes only the metadata of a snapshot.dat, and gives the bytes of its state. RC_NO_FILE and RC_MALFORMED,
// for a torn file, are not reported.
MUST_USE enum rc ra_snapshot_meta(struct import_dir *dir, const char *path, struct ra_decoded *out,
                                  struct span *state);
