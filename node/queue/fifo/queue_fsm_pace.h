// SPDX-License-Identifier: Apache-2.0
// The pause and the delivery rate of a queue, which are conditions of every assignment
// (docs/reference/pause-and-rate.md). Times are the queue's own. Thread: as for queue_fsm.h.
#pragma once
#include "node/queue/fifo/queue_fsm.h"

// An assignment may come this much before its place in an even sequence. That makes up for the time between
// two ticks, and is all that an idle queue saves up. The promise is 100 ms; the rest covers the rounding of
// stamps and the clocks of two leaders.
enum { QUEUE_PACE_EARLY_MS = 95 };
#define QUEUE_PACE_FOR_EVER INT64_MAX

struct queue_pace {
    int64_t paused_until_ms;   // 0: it is not paused. Otherwise it is after the queue's time.
    int64_t assigned_ms;       // Of the last assignment under a rate; 0: none.
    int64_t next_ms;           // The place of the next one in the even sequence,
    uint32_t next_part;        // plus this many parts of a millisecond, which has as many as the rate.
    int64_t limited_since_ms;  // Unless 0, the rate has kept a message from a consumer since then.
    uint64_t limited_ms;       // For how long it did so before.
};

static inline bool queue_fsm_has_pace(const struct queue_fsm *f)
{
    return f->extra && f->extra->pace;
}

bool queue_pace_is_paused(const struct queue_fsm *f);
bool queue_pace_restricts(const struct queue_fsm *f);    // It is paused, or has a rate.
bool queue_pace_is_limiting(const struct queue_fsm *f);  // A message and a consumer both wait for the rate.
bool queue_pace_holds_at(const struct queue_fsm *f, int64_t now_ms);  // No assignment is allowed then.
// The time at which a tick will end the pause or let a message go to a consumer; INT64_MAX if none will.
int64_t queue_pace_due(const struct queue_fsm *f);
// Sets what `info` says of the pause and the rate at `now_ms`, for which the wall clock shows `wall_ms`.
void queue_pace_describe(const struct queue_fsm *f, int64_t now_ms, int64_t wall_ms, struct queue_info *info);

// ---- for the other files of the state machine ----

bool queue_pace_is_open(const struct queue_fsm *f);  // Only if queue_fsm_has_pace.
static inline bool queue_pace_allows(const struct queue_fsm *f)
{
    return !queue_fsm_has_pace(f) || queue_pace_is_open(f);
}
void queue_pace_count(struct queue_fsm *f);  // After each assignment of a queue that has rules.
// Only if queue_fsm_has_pace: before a command, when the queue's time is its stamp; and after it.
void queue_pace_begin(struct queue_fsm *f);
void queue_pace_end(struct queue_fsm *f);
void queue_pace_pause(struct queue_fsm *f, uint64_t duration_ms);  // As in QUEUE_COMMAND_PAUSE.
void queue_pace_configure(struct queue_fsm *f,
                          const struct queue_settings *next);  // Before the settings change.

enum { QUEUE_TAG_PACE = 21 };
void queue_pace_freeze(const struct queue_fsm *f,
                       struct buf *chunks);  // Appends its chunk, if any, as a string.
MUST_USE enum rc queue_pace_restore(struct queue_fsm *f, struct reader *in);  // Behind the tag.
