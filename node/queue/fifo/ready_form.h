// SPDX-License-Identifier: Apache-2.0
// The form in which a queue keeps its ready messages, and the order in which it gives them out.
//
// Every queue has the ordinary lists of queue_fsm_message.c. The plain form (ready_form.c) uses nothing else.
// Message groups (queue_fsm_groups.c) are a form that keeps the messages with a key in an index of its own.
// The rest of the state machine and the leader do not know which form a queue has. A form keeps `ready_count`
// and `ready_bytes` right for what it holds. Pure; the worker of the queue.
#pragma once
#include "node/queue/fifo/queue_fsm.h"

typedef bool ready_choice_fn(void *ctx, queue_ref ref);

// What a form holds outside the ordinary lists.
struct ready_summary {
    uint64_t ready, returned;
    const uint32_t *by_priority;  // QUEUE_PRIORITIES_CLASSIC counts of ready messages, or NULL.
    uint64_t memory_bytes, snapshot_bytes;
};

// What a form is told about a message that is not among its own ready ones.
enum ready_event {
    READY_LISTED,    // It has entered the ordinary lists.
    READY_UNLISTED,  // It has left them.
    READY_DUE,       // Its delay has ended, and `add` follows.
    READY_RETRYING,  // It was restored as one that waits for a retry.
    READY_GONE,      // It is settled for good, or dies.
};

struct ready_form {
    // Deliveries follow the lists whatever is settled meanwhile, so a leader may read and deliver ahead.
    bool is_plain;

    // ---- in ----
    // Reads the key of an enqueue, or 0. Returns false if the form has no room for it.
    bool (*admit)(struct queue_fsm *f, const struct queue_command *c, uint64_t *key);
    // The queue has taken a message whose key is not 0. It is not ready yet.
    void (*enter)(struct queue_fsm *f, uint64_t key, queue_ref ref, uint32_t priority);
    // A message becomes ready, or comes back. Both return false to leave it to the ordinary lists. `add` may
    // give it straight to a consumer.
    bool (*add)(struct queue_fsm *f, struct queue_returned m, struct queue_effects *fx);
    bool (*put_back)(struct queue_fsm *f, struct queue_returned m);
    void (*note)(struct queue_fsm *f, queue_ref ref, enum ready_event event);

    // ---- out ----
    uint64_t (*deliverable)(const struct queue_fsm *f);      // How many ready messages are not blocked.
    queue_ref (*next)(const struct queue_fsm *f);            // The next delivery, or 0.
    uint32_t (*next_failures)(const struct queue_fsm *f);    // How often that one has failed, or 0.
    struct queue_returned (*pop_next)(struct queue_fsm *f);  // There must be a deliverable message.
    bool (*pop_for_limit)(struct queue_fsm *f, struct queue_returned *out);  // The one that drop-head drops.
    void (*purge)(struct queue_fsm *f,
                  bool forgets_each);  // As queue_fsm_purge_lists, for all ready messages.

    // ---- the messages outside the ordinary lists; each of these may be NULL ----
    // `indexes` has the chosen ones as u64. Returns how many it has removed.
    uint64_t (*remove)(struct queue_fsm *f, struct span indexes, ready_choice_fn *is_chosen, void *ctx);
    // A consumer that may resume has attached. From now on, returned messages go first and in their order.
    void (*put_repeats_first)(struct queue_fsm *f);
    void (*drop_transient)(struct queue_fsm *f);
    bool (*expire_next)(struct queue_fsm *f, uint64_t spared_index);  // As queue_fsm_expire_next.
    void (*expire)(struct queue_fsm *f, bool is_tick);   // A bounded number of those that are due.
    uint64_t (*next_expiry)(const struct queue_fsm *f);  // 0: none.
    void (*retime)(struct queue_fsm *f, struct queue_retiming *t);
    // Calls `each` for the ready ones from this log index on. Returns the oldest of all, or 0.
    queue_ref (*visit)(const struct queue_fsm *f, uint64_t from, void (*each)(void *ctx, queue_ref ref),
                       void *ctx);
    struct ready_summary (*summary)(const struct queue_fsm *f);
    void (*describe)(const struct queue_fsm *f, struct queue_info *info);  // Sets its own figures.
    void (*check)(const struct queue_fsm *f);                              // Asserts its invariants.
    void (*end_command)(struct queue_fsm *f);  // After this or the next, the queue may have another form.
    void (*release)(struct queue_fsm *f);
};

extern const struct ready_form ready_form_plain, ready_form_groups;

static inline const struct ready_form *ready_form(const struct queue_fsm *f)
{
    return f->extra && f->extra->groups ? &ready_form_groups : &ready_form_plain;
}

static inline bool queue_fsm_has_deliverable(const struct queue_fsm *f)
{
    return f->ready_count > 0 && ready_form(f)->deliverable(f) > 0;
}

struct ready_summary ready_form_summary(const struct queue_fsm *f);
// Chooses the form after the settings have changed at this index. `had_groups` is of the old ones.
void ready_form_configure(struct queue_fsm *f, uint64_t index, bool had_groups);

// ---- snapshots, in which a form has chunks of its own (queue_groups_snapshot.c) ----

struct ready_frozen;
struct ready_frozen *
ready_form_freeze(const struct queue_fsm *f);  // NULL if it has none. The next four take that.
bool ready_frozen_chunk(struct ready_frozen *z, struct buf *to);  // False: nothing was left to write.
uint32_t ready_frozen_digest(const struct ready_frozen *z);
// Calls `each` with the index of every ready message, ascending.
void ready_frozen_indexes(const struct ready_frozen *z, void (*each)(struct buf *to, uint64_t index),
                          struct buf *to);
void ready_frozen_free(struct ready_frozen *z);

bool ready_form_owns_tag(uint8_t tag);
MUST_USE enum rc ready_form_restore_chunk(struct queue_fsm *f, uint8_t tag, struct reader *in);
// The last step of a restore. It calls `restore_rest` for all other state, and then adds its own messages.
MUST_USE enum rc ready_form_restore_end(struct queue_fsm *f,
                                        enum rc (*restore_rest)(struct queue_fsm *f, struct span rest),
                                        struct span rest);
