// SPDX-License-Identifier: Apache-2.0
// Whether a flush leaves the entries of a WAL file where they lie. Private to harvest.c and in_place.c.
//
// A share of a file is counted in probes: so many of IN_PLACE_PROBES positions in it lie in live entries.
#pragma once
#include "consensus/store/sort.h"

enum { IN_PLACE_PROBES = 128 };

// A live entry of the file.
struct harvest_item {
    uint32_t delta;   // Index - base of its group.
    uint32_t offset;  // In the WAL file, / 8.
};

// Cold thread. Links the writer's WAL file if that is worth it and possible, which sets its wal_bytes.
// `items` are the entries that it is going to hold, and their share is added to *share, that of the worker's
// earlier parts of this file. `is_part`: more will follow. The errors are those of writing a segment.
// The items are copied if `scatter` makes that worth it.
MUST_USE enum rc in_place_decide(struct store_worker *w, struct segment_writer *writer,
                                 const struct harvest_item *items, size_t count,
                                 const struct scatter *scatter, bool is_part, uint32_t *share);
// Tells the other workers this one's whole share of a file.
void in_place_report(struct store_worker *w, uint32_t share);
