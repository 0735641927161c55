// SPDX-License-Identifier: Apache-2.0
// Groups that have a snapshot to send while too many others are being sent.
//
// A node that was away may need a snapshot of every group. If they all polled for a free place, the work
// would grow with the square of their number, so they wait in order.
#include "consensus/host/host_core.h"

void host_snapshot_put_off(struct group *g, uint32_t node, uint64_t replica)
{
    struct host *h = g->host;
    if (h->snap_sends_count < h->snap_sends_max) {
        host_retry_add(g, node, replica, true);
        return;
    }
    struct list *item = &group_work(g)->snap_wait;
    if (!list_is_empty(item)) {
        return;
    }
    if (g->flags & GROUP_EAGER) {
        list_add_head(&h->snap_waiters, item);  // The metadata group, on which all others depend.
    } else {
        list_add_tail(&h->snap_waiters, item);
    }
}

bool host_snapshot_has_place(const struct host *h)
{
    return !list_is_empty(&h->snap_waiters) && h->snap_sends_count < h->snap_sends_max;
}

// The engine offers the snapshot again if it is still needed.
void host_snapshot_waiters_run(struct host *h)
{
    for (uint32_t n = h->snap_sends_count; n < h->snap_sends_max && !list_is_empty(&h->snap_waiters); n++) {
        group_ready(list_entry(list_pop(&h->snap_waiters), struct group_work, snap_wait)->group, GROUP_SEND);
    }
}
