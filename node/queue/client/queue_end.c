// SPDX-License-Identifier: Apache-2.0
// Queue sessions, client side: the last commands of a closing session.
//
// END says which deliveries the channel has seen. The queue takes them back in the same step as the
// consumers, so a message cannot pass from one dying consumer to the next and be counted each time. If the
// session holds too many for one step, it first takes its consumers' credit away and then returns the oldest
// ones in slices. Each slice waits until the one before it is applied, so no replica applies two in one turn.
#include "node/base/minmax.h"
#include "node/queue/queue_held_end.h"
#include "node/queue/wire/queue_parts.h"

// Visits the running consumers, and then the cancelled ones that still hold deliveries. Zero it at first.
struct consumer_cursor {
    uint32_t running, cancelled;
};

static struct queue_client_consumer *next_consumer(const struct queue_session *s, struct consumer_cursor *at)
{
    struct queue_client_consumer *c = map_next(&s->consumers, &at->running, NULL, NULL);
    return c ? c : map_next(&s->cancelled, &at->cancelled, NULL, NULL);
}

static enum queue_settle outcome(const struct queue_session *s)
{
    return queue_end_is_failure(s->end_cause) ? QUEUE_RETURN : QUEUE_RELEASE;
}

static uint64_t held_by(const struct queue_client_consumer *c)
{
    return queue_numbers_unsettled(&c->numbers) - c->given_back;
}

static uint64_t held_by_all(const struct queue_session *s)
{
    uint64_t sum = 0;
    struct consumer_cursor at = {0};
    for (const struct queue_client_consumer *c; (c = next_consumer(s, &at));) {
        sum += held_by(c);
    }
    return sum;
}

static void stop_consumers(struct queue_session *s)
{
    uint32_t at = 0;
    for (struct queue_client_consumer *c; (c = map_next(&s->consumers, &at, NULL, NULL));) {
        queue_credit_stop(s, c);
    }
    s->is_returning = true;
}

// The session knows how many deliveries are unsettled but not which, and takes them to be the newest. If a
// client has kept old ones and settled newer ones, the first slice is the larger for it.
static void return_slice(struct queue_session *s)
{
    uint64_t room = QUEUE_RETURN_SLICE;
    struct consumer_cursor at = {0};
    for (struct queue_client_consumer *c; room > 0 && (c = next_consumer(s, &at));) {
        const uint64_t count = min_u64(held_by(c), room);
        if (count > 0) {
            c->given_back += count;
            room -= count;
            queue_settles_add_logged(s, c->id, 0, c->last - held_by(c), outcome(s));
        }
    }
    queue_settles_hurry(s);
}

static void push_end(struct queue_session *s)
{
    struct buf body = {0};
    const uint32_t count = map_count(&s->consumers) + map_count(&s->cancelled);
    if (count > 0) {
        buf_u32(&body, 2 * count);
        struct consumer_cursor at = {0};
        for (const struct queue_client_consumer *c; (c = next_consumer(s, &at));) {
            const struct queue_settle_wire ranges[] = {
                {.first = 0, .last = c->last, .consumer = c->id, .how = outcome(s)},
                {.first = c->last + 1, .last = UINT64_MAX, .consumer = c->id, .how = QUEUE_UNSEEN}};
            buf_bytes(&body, ranges, sizeof(ranges));
        }
    }
    s->is_end_sent = true;
    queue_client_push(s, QUEUE_COMMAND_END, 0, 0, buf_span(&body));
    buf_deinit(&body);
}

bool queue_end_matters(const struct queue_session *s)
{
    const struct queue_client_consumer *getter = map_get(&s->consumers, 0);
    return s->needs_end ||
           (getter && (queue_numbers_has_unsettled(&getter->numbers) || !list_is_empty(&s->queries)));
}

void queue_end_push(struct queue_session *s)
{
    if (s->end_token != 0) {
        if (s->is_closing && !s->is_returning) {
            stop_consumers(s);
        }
        return;
    }
    // An ended session leaves no trace, so after an election nobody could tell whether these had been
    // applied.
    if (!s->is_closing || s->is_end_sent || s->pending[QUEUE_STREAM_PUBLISH].count > 0 ||
        queue_session_is_settling(s)) {
        return;
    }
    const bool is_last_step = held_by_all(s) <= QUEUE_RETURN_SLICE;
    const bool may_follow = is_last_step && !s->is_returning && queue_end_matters(s);
    if (s->pending[QUEUE_STREAM_CONTROL].count > 0 && !may_follow) {
        return;
    }
    if (is_last_step) {
        push_end(s);
        return;
    }
    if (!s->is_returning) {
        stop_consumers(s);
    }
    return_slice(s);
}

void queue_service_release_ends(struct queue_service *q, uint64_t token)
{
    struct queue_session *s;
    for (uint32_t pos = 0; (s = map_next(&q->sessions, &pos, NULL, NULL));) {
        if (s->end_token == token) {
            s->end_token = 0;
            queue_session_mark(s);
        }
    }
}
