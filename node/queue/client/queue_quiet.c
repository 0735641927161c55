// SPDX-License-Identifier: Apache-2.0
// Keeps count of the sessions at which something waits for a command to be applied (queue_quiet.h).
//
// Every command counts as awaited but for two: a plain settle, and one publish that was declared unawaited.
// While any command is pending, the check of the clocks brings a turn, so no answer stays unread for long.
#include "node/queue/queue_quiet.h"
#include "node/queue/queue_pair.h"
#include "node/queue/wire/queue_parts.h"

enum { UNAWAITED_BYTES_MAX = 16 << 10 };  // Other publishers may wait for the memory of a larger publish.

void queue_service_allow_quiet(struct queue_service *q, queue_post_quietly_fn *post)
{
    q->lanes.post_quietly = post;
}

void queue_session_note_unawaited(struct queue_session *s)
{
    if (queue_session_number(s) != 0) {  // It is no driver's session.
        s->is_publish_unawaited = true;
    }
}

static bool is_awaited(const struct queue_session *s)
{
    const struct queue_pending *publishes = &s->pending[QUEUE_STREAM_PUBLISH];
    const bool has_controls = s->pending[QUEUE_STREAM_CONTROL].count > 0;
    if (publishes->count == 0 && !has_controls) {
        return false;
    }
    if (publishes->count > 0 && (publishes->count > 1 || !s->is_publish_unawaited || s->is_full ||
                                 publishes->bytes > UNAWAITED_BYTES_MAX || queue_pair_holds(s))) {
        return true;
    }
    return (has_controls && (s->has_awaited_control || s->has_modified)) || s->is_closing ||
           !list_is_empty(&s->waits) || !list_is_empty(&s->queries);
}

static void count(struct queue_session *s, bool awaits)
{
    struct queue_service *q = s->service;
    if (s->is_counted_awaited != awaits) {
        s->is_counted_awaited = awaits;
        q->awaited_sessions = awaits ? q->awaited_sessions + 1 : q->awaited_sessions - 1;
        atomic_store(&q->lanes.shared_awaits_applied, q->awaited_sessions > 0);
    }
}

void queue_quiet_update(struct queue_session *s)
{
    s->has_awaited_control &= s->pending[QUEUE_STREAM_CONTROL].count > 0;
    count(s, is_awaited(s));
}

void queue_quiet_forget(struct queue_session *s)
{
    count(s, false);
}
