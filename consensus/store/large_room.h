// SPDX-License-Identifier: Apache-2.0
// Keeps a large entry out of the log until the volume has room for it (docs/internals/storage.md, "A full
// disk"). Thread: the log's worker, unless a comment says otherwise.
#pragma once
#include <stdint.h>

struct glog;
struct store;
struct store_worker;

// Whether a leader must put off a record of this size, which it otherwise appends at once. With a size of 0,
// whether the last one that was put off still must be.
bool large_room_is_lacking(struct glog *g, uint64_t bytes);
// Any thread. Whether a record has been put off that only freeing space can let in.
bool large_room_is_awaited(struct store *s);

// For the store: tells the other workers how much this one is still to write.
void large_room_note_unsynced(struct store_worker *w);
// For the store: returns when the worker must look at its waiting records again, or UINT64_MAX.
uint64_t large_room_turn(struct store_worker *w, uint64_t now_ns);
