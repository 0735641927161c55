// SPDX-License-Identifier: Apache-2.0
// Gives memory back when the worker has written nothing for a while, or is told to rest.
#include "consensus/host/host_core.h"
#include <stdlib.h>

// After a busy time, each object that is kept for reuse may hold a page of memory.
void host_idle_free_pools(struct host *h)
{
    while (!list_is_empty(&h->note_pool)) {
        free(list_entry(list_pop(&h->note_pool), struct note, base.link));
    }
    while (!list_is_empty(&h->work_pool)) {
        free(list_entry(list_pop(&h->work_pool), struct group_work, dirty));
    }
    h->work_pool_count = 0;
    while (h->gated_pool) {
        struct gated *m = h->gated_pool;
        h->gated_pool = m->next;
        free(m);
    }
}

void host_rest(struct host *h)
{
    h->rest_until = host_now(h) + HOST_REST_NS;
    h->rest_turns = STORE_IDLE_TURNS;
}

bool host_has_rested(const struct host *h)
{
    return h->rest_turns == 0 || h->is_failed;
}

void host_idle_turn(struct host *h)
{
    const bool is_idle = h->now >= h->wrote_at + HOST_IDLE_NS || h->now < h->rest_until || h->rest_turns > 0;
    if (h->rest_turns > 0) {
        h->rest_turns--;
    }
    if (is_idle) {
        host_idle_free_pools(h);
    }
    store_worker_idle(h->store, is_idle);
}
