// SPDX-License-Identifier: Apache-2.0
// The watches of one thread (turn_watch.h).
#include "node/base/turn_watch.h"
#include "node/base/minmax.h"

static _Thread_local struct list watches;  // Zero until the first one.

void turn_watch_start(struct turn_watch *w, turn_watch_fn *look)
{
    if (!watches.next) {
        list_init(&watches);
    }
    w->look = look;
    list_add_tail(&watches, &w->link);
}

void turn_watch_stop(struct turn_watch *w)
{
    list_remove(&w->link);
}

uint64_t turn_watches_run(void)
{
    uint64_t due = UINT64_MAX;
    if (!watches.next) {
        return due;
    }
    list_each(item, &watches)
    {
        struct turn_watch *w = list_entry(item, struct turn_watch, link);
        due = min_u64(due, w->look(w));
    }
    return due;
}
