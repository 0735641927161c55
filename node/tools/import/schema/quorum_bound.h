// SPDX-License-Identifier: Apache-2.0
// An upper bound on the messages of one quorum queue, from a saved state and the commands after it.
#pragma once
#include "node/base/map.h"
#include "node/tools/import/term/term.h"

// The deliveries that a consumer can still settle, including those that it has yet to get.
struct open_ids {
    uint64_t first;         // Those from here on are open, and those below are not,
    struct map exceptions;  // except for these.
};

struct quorum_bound {
    bool is_known;            // No command has been met whose effect is unknown.
    bool has_count;           // `count` is valid.
    uint64_t count;           // Never below the queue's messages.
    uint64_t arrivals;        // The commands that have carried a message.
    uint64_t held;            // Never below the deliveries that consumers can settle now.
    uint64_t doubtful;        // So many of their coming settlements may find nothing.
    bool keeps_dead_letters;  // It dead-letters at least once.
    bool may_hide;            // It may have messages that are neither ready nor with a known consumer.
    bool refuses_gets;        // It has a single active consumer.
    struct map processes;     // By pid. It owns them, and they own their consumers.
    struct map consumers;     // By {Tag, Pid}, and by the index of the command that created them.
    // The worker that forwards dead letters.
    bool has_worker;
    struct open_ids worker;
    uint64_t worker_doubtful;
    struct buf key;
};

// Starts as a new queue. `config` is that of its Ra server, or NULL.
void quorum_bound_init(struct quorum_bound *b, const struct term *config);
void quorum_bound_deinit(struct quorum_bound *b);
// Only before the first entry. A state of an unknown form, or NULL, clears `has_count`.
void quorum_bound_restore(struct quorum_bound *b, uint64_t machine_version, const struct term *state);
void quorum_bound_apply(struct quorum_bound *b, uint64_t index, const struct term *entry);

// For quorum_state.c. Gives the ids of a consumer, or NULL if it was known already.
struct open_ids *quorum_bound_add_consumer(struct quorum_bound *b, const struct term *id,
                                           const struct term *key);
