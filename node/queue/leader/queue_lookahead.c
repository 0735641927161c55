// SPDX-License-Identifier: Apache-2.0
// A preview that follows the leader's log (queue_lookahead.h).
#include "node/queue/leader/queue_lookahead.h"
#include "proto/record.h"

enum {
    COST_MAX = 50000,          // A larger state would take more than a few milliseconds to copy.
    PAUSE_NS_PER_COST = 1000,  // Between two copies, which keeps them below a tenth of the worker's time.
};

bool queue_lookahead_begin(struct queue_lookahead *l, struct queue_replica *r, uint32_t ready_max)
{
    assert(!l->has_preview);
    const uint64_t now = queue_service_now(r->service);
    struct entry e;
    if (r->applied < l->copy_from_index || now < l->copy_from_ns || !queue_replica_state(r)->busy ||
        group_entry(r->handle, r->applied + 1, &e) != RC_OK) {
        return false;
    }
    const uint64_t cost = queue_preview_cost(r->fsm, ready_max);
    if (cost > COST_MAX || !queue_preview_init(&l->preview, r->fsm, ready_max)) {
        return false;
    }
    l->has_preview = true;
    l->index = r->applied;
    l->copy_from_ns = now + cost * PAUSE_NS_PER_COST;
    return true;
}

bool queue_lookahead_next(struct queue_lookahead *l, struct queue_replica *r, struct queue_effects *fx)
{
    struct entry e;
    const enum rc rc = group_entry(r->handle, l->index + 1, &e);
    if (rc != RC_OK && rc != RC_COLD && l->index >= r->applied) {
        return false;
    }
    l->index++;
    enum queue_preview_result result = QUEUE_PREVIEW_UNSUPPORTED;
    if (rc == RC_OK && !(e.flags & RECORD_FLAG_DAMAGED)) {
        result = e.kind == RECORD_ENTRY ? queue_preview_apply(&l->preview, l->index, e.payload, fx)
                                        : QUEUE_PREVIEW_EXACT;
    }
    if (result == QUEUE_PREVIEW_EXACT) {
        return true;
    }
    queue_lookahead_end(l);
    l->copy_from_index = result == QUEUE_PREVIEW_USED_UP ? 0 : l->index;
    return false;
}

void queue_lookahead_end(struct queue_lookahead *l)
{
    if (l->has_preview) {
        queue_preview_deinit(&l->preview);
    }
    l->has_preview = false;
}
