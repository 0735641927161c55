// SPDX-License-Identifier: Apache-2.0
// Deferred messages, which a consumer can claim by a token before they are due
// (docs/reference/delayed-messages.md).
//
// Such a message waits in the heap of delayed retries, so limits, listings and the account need not know of
// tokens. This is an index over that heap, and exists only while it has a message.
// Thread: as for queue_fsm.h.
#pragma once
#include "node/queue/fifo/queue_fsm.h"

// With an index of this size, a further message only waits for its time.
enum { QUEUE_DEFERRALS_BYTES_MAX = 32 << 20 };

struct queue_deferral_counts {
    uint64_t deferred, claimed;  // The claimed messages are among the deferred ones.
    uint64_t bytes;              // The memory of the index.
};
struct queue_deferral_counts queue_deferrals_count(const struct queue_fsm *f);
bool queue_deferrals_has(const struct queue_fsm *f, uint64_t index);

static inline bool queue_fsm_has_deferrals(const struct queue_fsm *f)
{
    return f->extra && f->extra->deferrals;
}

// ---- for the other files of the state machine ----

// Messages enter and leave the heap through these two. The index follows.
void queue_delayed_push(struct queue_fsm *f, uint64_t due, struct queue_returned m);
struct queue_returned queue_delayed_take(struct queue_fsm *f, uint32_t position);
// Gives a token to the message that is pushed next.
void queue_deferrals_add(struct queue_fsm *f, queue_ref ref, struct span token);
// For a caller that rebuilds the heap itself: once for each message that leaves, and once at the end.
void queue_deferrals_forget(struct queue_fsm *f, queue_ref ref);
void queue_deferrals_find_positions(struct queue_fsm *f);

void queue_deferrals_claim(struct queue_fsm *f, struct queue_fsm_consumer *c, struct span tokens);
// What the consumer has claimed and not received can be claimed again.
void queue_deferrals_release(struct queue_fsm *f, const struct queue_fsm_consumer *c);
// Returns a consumer that could take a message which it has claimed, and that message's position; or NULL.
struct queue_fsm_consumer *queue_deferrals_next(const struct queue_fsm *f, uint32_t *position);

void queue_deferrals_clear(struct queue_fsm *f);
void queue_deferrals_check(const struct queue_fsm *f);                   // Asserts the invariants.
void queue_deferrals_encode(const struct queue_fsm *f, struct buf *to);  // Appends nothing without an index.
// The heap and the consumers must have been restored.
MUST_USE enum rc queue_deferrals_restore(struct queue_fsm *f, struct reader *in);
