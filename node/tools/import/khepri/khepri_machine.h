// SPDX-License-Identifier: Apache-2.0
// Khepri's state machine: its snapshots, and the entries of its log.
#pragma once
#include "node/tools/import/khepri/khepri_tree.h"
#include "node/tools/import/ra/ra_replay.h"

struct khepri_machine {
    struct import_dir *dir;
    struct khepri_tree tree;
    const struct term *members;  // A list of {Server, Node}, or a map with those as its keys.
    struct map applied;  // When each command that may be repeated is forgotten, by its encoded reference.
    int64_t time_ms;     // Of the previous command.
    struct term_arena members_memory, paths;
    struct buf reference;
};

// Returns the calls by which Ra drives it. What is unknown fails them, with a report that names it.
struct ra_machine khepri_machine_init(struct khepri_machine *m, struct import_dir *dir);
void khepri_machine_deinit(struct khepri_machine *m);
// Ends a change to the tree, and reports what was unknown in it.
MUST_USE enum rc khepri_machine_end_step(struct khepri_machine *m);
