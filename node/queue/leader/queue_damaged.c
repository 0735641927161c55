// SPDX-License-Identifier: Apache-2.0
// What the only replica of a queue does with a message that is damaged on its disk
// (docs/internals/storage.md).
#include "node/base/log.h"
#include "node/queue/fifo/standby/queue_fsm_passive.h"
#include "node/queue/leader/queue_leader.h"

// How far a stamp in the log may be ahead of the wall clock, which may have been set back since.
enum { STAMP_AHEAD_MS = 3600 * 1000 };

bool queue_damaged_is_taken(void *replica, const struct entry *e)
{
    struct queue_replica *r = replica;
    if (e->index <= r->applied) {
        // The host has found it in a snapshot that a learner needs.
        return r->leading && queue_damaged_drop(r, e->index);
    }
    const struct queue_fsm *f = queue_replica_state(r);
    const int64_t now_ms = host_time_ms(r->service->config.host) + queue_fsm_extra(f)->clock_offset_ms;
    if (queue_fsm_is_copy(f)) {
        f->extra->copy->lacks_messages = true;  // Nobody may read it before the primary is gone.
    }
    return queue_fsm_takes_damaged(f, e->payload, now_ms + STAMP_AHEAD_MS);
}

bool queue_damaged_drop(struct queue_replica *r, uint64_t index)
{
    uint64_t proposed;
    if (queue_lead_propose(r, QUEUE_COMMAND_DAMAGED, span_of(&index, sizeof(index)), &proposed) != RC_OK) {
        return false;
    }
    r->service->wants_turn = true;
    log_error("%s lost message %llu, because its only copy is damaged on disk", queue_lead_title(r).text,
              (unsigned long long)index);
    return true;
}
