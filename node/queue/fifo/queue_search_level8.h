// SPDX-License-Identifier: Apache-2.0
// Frozen: the search for a poison message that version 0.7.0 made under the default delivery limit. It only
// replays the logs and snapshots of cluster level 8, so what it does must not change. The first command of a
// later level ends a search, and queue_fsm_blame.h takes over. Pure; the worker of the queue.
#pragma once
#include "node/queue/fifo/queue_fsm.h"

enum {
    QUEUE_SEARCH_SUSPECT_FAILURES = 15,  // A message that has failed this often is a suspect.
    QUEUE_SEARCH_LONE_FAILURES = 5,      // A suspect is dropped only after failing alone this often.
    QUEUE_SEARCH_WAIT_MS = 1000,         // The shortest wait for a round to be settled.
    QUEUE_TAG_SEARCH = 60,
};

static inline bool queue_fsm_has_search(const struct queue_fsm *f)
{
    return f->extra && f->extra->search;
}

bool queue_search_is_suspect(const struct queue_fsm *f, const struct queue_unsettled *u);  // If it fails now.
// A close or a timeout is about to return the consumer's deliveries with these numbers. This may take the
// suspects among them.
void queue_search_consumer_failed(struct queue_fsm *f, struct queue_fsm_consumer *c, uint64_t first,
                                  uint64_t last, bool is_timeout, struct queue_effects *fx);
void queue_search_clear(struct queue_fsm *f);

// These are called only while queue_fsm_has_search.
// Ends a round that is over. It may end the search.
void queue_search_review(struct queue_fsm *f);
// Of the waiting consumers, the one that gets the next message. NULL if the message has to wait.
struct queue_fsm_consumer *queue_search_choose(const struct queue_fsm *f);
bool queue_search_allows_get(const struct queue_fsm *f, const struct queue_fsm_consumer *c);
// The consumer was given a message after one of the last two had allowed it.
void queue_search_delivered(struct queue_fsm *f, const struct queue_fsm_consumer *c);
// These deliveries are about to return without having reached the client. This takes those of the current
// round.
void queue_search_unseen(struct queue_fsm *f, struct queue_fsm_consumer *c, uint64_t first, uint64_t last);
void queue_search_message_left(struct queue_fsm *f, uint64_t index);
// For a form that does not deliver in the order of return: the index of the message to go next, or 0.
uint64_t queue_search_next(const struct queue_fsm *f);
uint64_t queue_search_due(const struct queue_fsm *f);  // When a tick is needed, or 0.

void queue_search_freeze(const struct queue_fsm *f, struct buf *chunks);  // Appends its chunk as a string.
MUST_USE enum rc queue_search_restore(struct queue_fsm *f, struct reader *in);  // Behind the tag.
