// SPDX-License-Identifier: Apache-2.0
// Waiting for a state of the own worker. Such a state changes only in a turn of that worker, so a look after
// each turn replaces a timer that polls. It is for few and cheap looks, as those of an operator's command.
//
// Thread: any worker. Each has its own watches.
#pragma once
#include "node/base/list.h"
#include <stdint.h>

struct turn_watch;
// Returns the monotonic time by which it wants another turn. That is 0 if it has given the worker something
// to do. It may stop and free its own watch, and no other.
typedef uint64_t turn_watch_fn(struct turn_watch *w);

struct turn_watch {
    struct list link;
    turn_watch_fn *look;
};

void turn_watch_start(struct turn_watch *w, turn_watch_fn *look);
void turn_watch_stop(struct turn_watch *w);
uint64_t turn_watches_run(void);  // After each turn. Returns the earliest of those times, or UINT64_MAX.
