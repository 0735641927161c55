// SPDX-License-Identifier: Apache-2.0
// An iteration over a map that may pause while the map changes, or is even deinitialized.
//
// It returns, once and in order, each entry that was there at the start and has not been removed since.
// Entries that are added later are not returned, so the iteration always ends.
//
// Thread: the map's. Neither the cursor nor the map may move in memory while the cursor is open.
#pragma once
#include "node/base/map.h"

struct map_cursor {
    const struct map *map;  // NULL while the cursor is closed.
    uint32_t pos, end;
    struct map_cursor *next;  // Among the open cursors of the thread.
};

// The cursor must be zeroed, or have been opened before.
void map_cursor_open(struct map_cursor *c, const struct map *m);
// Returns the next value. At the end it closes the cursor and returns NULL.
void *map_cursor_next(struct map_cursor *c);
// Must be called before an open cursor is freed. It does nothing to a closed one.
void map_cursor_close(struct map_cursor *c);
