// SPDX-License-Identifier: Apache-2.0
// Repeats work that has met a shortage or a passing error of the host (decision 36).
//
// Whoever asked for a read never sees such an error, only a slow disk. The work waits on the worker, so that
// the executors stay free for files that can be read.
#include "node/base/retry.h"
#include "consensus/store/core.h"

enum {
    RETRIES_AT_ONCE = 2048,  // Bounds the work of one turn. The others wait for the next round.
    REPORT_AFTER_READS = 3,
    REPORT_EVERY_READS = 10,
};

void plan_retry(struct store_worker *w, struct plan *p,
                void (*resume)(struct store_worker *w, struct plan *p))
{
    p->resume = resume;
    list_remove(&p->link);
    list_add_tail(&w->retries, &p->link);
}

void plan_count_failed_read(struct store_worker *w, struct plan *p, uint64_t group)
{
    p->failed_reads++;
    if (p->failed_reads % REPORT_EVERY_READS == REPORT_AFTER_READS && w->hooks.unreadable != NULL) {
        w->hooks.unreadable(w->hooks.ctx, group);
    }
}

// On a full disk, store_worker_room sets the pace.
void retry_flush_after(struct store_worker *w, enum rc rc)
{
    if (host_error_is_temporary(rc) && rc != RC_NO_SPACE) {
        w->is_flush_retried = true;
    }
}

uint64_t retry_turn(struct store_worker *w, uint64_t now_ns)
{
    if (w->has_failed || (list_is_empty(&w->retries) && !w->is_flush_retried)) {
        return UINT64_MAX;
    }
    if (w->retry_at == 0) {
        w->retry_at =
            now_ns + retry_longest_ns(RETRY_DIAL);  // A steady pace, since reports count the attempts.
    }
    if (now_ns < w->retry_at) {
        return w->retry_at;
    }
    w->retry_at = 0;
    for (uint32_t i = 0; i < RETRIES_AT_ONCE && !list_is_empty(&w->retries); i++) {
        struct plan *p = list_entry(list_pop(&w->retries), struct plan, link);
        list_add_tail(&w->plans, &p->link);
        p->resume(w, p);
    }
    if (w->is_flush_retried) {
        w->is_flush_retried = false;
        w->is_harvest_blocked = false;
        checkpoint_again(w);
    }
    return now_ns;  // The next turn starts the flush, and sets the time for what is left.
}
