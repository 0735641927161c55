// SPDX-License-Identifier: Apache-2.0
// How many voters a group needs. Each engine states that in a struct quorum, and all other code asks the
// functions below (docs/internals/adding-a-consensus-engine.md).
//
// `voters` is the number of the group's voters, and `present` says how many of them are up, have answered or
// have an entry. Learners belong to neither. These are pure functions, which any thread may call.
#pragma once
#include <stdint.h>

// Both functions get at least one voter. Any voters that can elect must share one with any that can commit,
// and with any others that can elect.
struct quorum {
    uint32_t (*to_commit)(uint32_t voters);  // How many must have an entry.
    uint32_t (*to_elect)(uint32_t voters);   // How many must agree on a leader.
};

// More than half of `count`. Whoever asks about a group uses its engine's quorum instead.
uint32_t quorum_majority(uint32_t count);
extern const struct quorum quorum_of_majorities;  // A majority commits, and a majority elects.

bool quorum_can_commit(const struct quorum *q, uint32_t voters, uint32_t present);
bool quorum_can_elect(const struct quorum *q, uint32_t voters, uint32_t present);
// The fewest voters that can do both, and so keep the group available. It is 1 if there is no voter.
uint32_t quorum_needed(const struct quorum *q, uint32_t voters);
bool quorum_is_available(const struct quorum *q, uint32_t voters, uint32_t present);
// How many more voters can fail while the group stays available. Negative if it is not available.
int quorum_spare(const struct quorum *q, uint32_t voters, uint32_t present);
// Whether one of any `present` voters has each committed entry, so that the loss of the others loses none.
bool quorum_has_every_commit(const struct quorum *q, uint32_t voters, uint32_t present);

// Takes a number from each voter, such as the last index on its disk. Returns the highest that enough of them
// have reached to commit. It reorders `values`, of which there must be at least one.
uint64_t quorum_reached(const struct quorum *q, uint64_t *values, uint32_t voters);
