// SPDX-License-Identifier: Apache-2.0
// What a change of the queue's TTL does to the messages that wait
// (docs/reference/expiry-and-dead-lettering.md).
//
// A message has one deadline in the lists, the earlier of its own and the queue's. A longer TTL must not
// carry it past its own. So while the queue has a TTL, it also notes the deadlines of the messages that have
// an expiration. Other queues and messages cost nothing.
#pragma once
#include "node/queue/fifo/queue_fsm.h"

enum { QUEUE_TAG_OWN_DEADLINES = 23 };  // Whole struct queue_own_deadline, by ascending index.

// Call it for each message that is stored, before it is placed.
void queue_ttl_admit(struct queue_fsm *f, uint64_t index, const struct queue_command *c);
void queue_ttl_message_left(struct queue_fsm *f, uint64_t index);
// Call it before `next` replaces the queue's settings.
void queue_ttl_configure(struct queue_fsm *f, const struct queue_settings *next);
// No message lives longer than that from now on.
void queue_ttl_shorten(struct queue_fsm *f, int64_t ttl_ms);

static inline uint32_t queue_ttl_noted_count(const struct queue_extra *extra)
{
    return extra->own_deadlines.len - extra->own_deadlines.gone;
}
void queue_ttl_clear(struct queue_extra *extra);
void queue_ttl_freeze(const struct queue_fsm *f, struct buf *chunks);  // Appends each chunk as a string.
MUST_USE enum rc queue_ttl_restore(struct queue_fsm *f, struct reader *in);  // Behind the tag.
