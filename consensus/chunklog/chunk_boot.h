// SPDX-License-Identifier: Apache-2.0
// Tells whether writes that were never synced can have been lost since the node last ran.
//
// A generation is a random number that stays the same for as long as nothing can have been lost: across a
// crash of the process, and across a reboot after an orderly stop. A log whose state file names another
// generation may lack chunks that it had acknowledged. Thread: the main one, at start and stop; both block.
#pragma once
#include "consensus/wal/disk.h"

// Creates streams/ and an empty boot file, unless they exist.
MUST_USE enum rc chunk_boot_create(struct disk *disk);
// Returns the generation for this run. `boot_id` names the running kernel (empty if unknown), and `random`
// becomes the generation if the old one has ended. It never fails: in doubt the generation is new.
uint64_t chunk_boot_begin(struct disk *disk, struct span boot_id, uint64_t random);

// An even generation was chosen while the boot file could not be written. That file may then still vouch for
// an earlier one, so a log must sync its state file when it leaves that one.
static inline bool chunk_generation_is_recorded(uint64_t generation)
{
    return generation % 2 == 1;
}

// Records that every log has been synced, so that the generation survives a reboot.
void chunk_boot_end(struct disk *disk, uint64_t generation);
