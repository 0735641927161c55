// SPDX-License-Identifier: Apache-2.0
// A copy of a queue's state, to which a leader applies commands before they are committed.
//
// The state machine is deterministic, so the copy assigns each message to the same consumer and under the
// same number as the real state will. The copy leaves out the far end of the ready list and the messages
// that were published with a delay. It gives up as soon as those could matter. Pure; the queue's worker.
#pragma once
#include "node/queue/fifo/queue_fsm.h"

struct queue_preview {
    struct queue_fsm fsm;
    uint64_t omitted_ready;   // Ready messages that the copy lacks.
    uint64_t copied_ready;    // How many messages of the buckets it was made with.
    uint32_t first_departed;  // fsm.busy->departed when it was made.
    int64_t omitted_due_ms;   // When the first delayed message that it lacks is due.
    bool omits_ids;           // It cannot tell which publishes are duplicates.
    bool omits_priorities;    // It lacks the first message of some priority, which a tick would look at.
};

// How many items a copy with `ready_max` ready messages would have to encode; a measure of its cost.
uint64_t queue_preview_cost(const struct queue_fsm *f, uint32_t ready_max);
// Copies the state with at most `ready_max` of the messages that were never delivered. `f` does not change.
// Returns false, with nothing to free, if the state is one that cannot be copied in part.
bool queue_preview_init(struct queue_preview *p, struct queue_fsm *f, uint32_t ready_max);
void queue_preview_deinit(struct queue_preview *p);

enum queue_preview_result {
    QUEUE_PREVIEW_EXACT,        // The real state will have the same effects.
    QUEUE_PREVIEW_USED_UP,      // The copy has run out of messages. A newer copy can go on.
    QUEUE_PREVIEW_UNSUPPORTED,  // No copy can pass this command.
};
// Applies the next command. Unless the result is exact, the effects mean nothing and the copy must be freed.
enum queue_preview_result queue_preview_apply(struct queue_preview *p, uint64_t index, struct span payload,
                                              struct queue_effects *fx);
