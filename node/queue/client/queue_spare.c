// SPDX-License-Identifier: Apache-2.0
// Spare sessions, for applications that open a channel for each message.
//
// Opening and ending a session cost a commit each. So a closed session whose end would change nothing stays
// open for a moment once all its commands are applied, and the next channel of this worker that needs the
// queue takes it over. The queue sees one session that goes on.
#include "node/base/units.h"
#include "node/queue/wire/queue_parts.h"

enum { SPARES_MAX = 256 };  // Of a worker. Further sessions end at once.

static bool is_spare(const struct queue_session *s)
{
    return !list_is_empty(&s->spare_of_service);
}

static bool is_like_new(const struct queue_session *s)
{
    return s->state == SESSION_ATTACHED && !queue_end_matters(s) && !s->has_given_up && !s->is_end_sent &&
           !s->is_paused && !s->is_full && s->pending[QUEUE_STREAM_PUBLISH].count == 0 &&
           s->pending[QUEUE_STREAM_CONTROL].count == 0 && list_is_empty(&s->waits);
}

bool queue_spare_keep(struct queue_session *s)
{
    struct queue_service *q = s->service;
    if (s->is_closing && s->spare_until == 0 && q->config.spare_session_ms > 0 &&
        q->spares_count < SPARES_MAX && q->stop_step == QUEUE_RUNNING && is_like_new(s)) {
        s->spare_until = queue_service_now(q) + q->config.spare_session_ms * NS_PER_MS;
        list_add_tail(&s->link->spares, &s->spare_of_link);
        list_add_tail(&q->spares, &s->spare_of_service);
        q->spares_count++;
    }
    return is_spare(s);
}

void queue_spare_forget(struct queue_session *s)
{
    s->service->spares_count -= is_spare(s);
    list_remove(&s->spare_of_link);
    list_remove(&s->spare_of_service);
}

// The newest is taken, so that those which are not needed run out.
struct queue_session *queue_spare_take(struct queue_service *q, uint64_t group)
{
    struct queue_link *l = map_get(&q->links, group);
    if (!l || list_is_empty(&l->spares)) {
        return NULL;
    }
    struct queue_session *s = list_entry(l->spares.prev, struct queue_session, spare_of_link);
    if (!is_like_new(s) || queue_service_now(q) >= s->spare_until) {
        return NULL;
    }
    assert(s->is_closing);
    queue_spare_forget(s);
    s->spare_until = 0;
    s->is_closing = false;
    s->publish_base = s->applied[QUEUE_STREAM_PUBLISH];
    s->has_sent_get = false;
    struct queue_client_consumer *getter = map_get(&s->consumers, 0);
    if (getter) {
        queue_numbers_deinit(&getter->numbers);
        queue_numbers_init(&getter->numbers);
    }
    return s;
}

void queue_spares_turn(struct queue_service *q, uint64_t now)
{
    while (queue_spares_next(q) <= now) {
        struct queue_session *s = list_entry(q->spares.next, struct queue_session, spare_of_service);
        queue_spare_forget(s);
        queue_session_mark(s);
    }
}

uint64_t queue_spares_next(const struct queue_service *q)
{
    if (list_is_empty(&q->spares)) {
        return UINT64_MAX;
    }
    const struct queue_session *oldest = list_entry(q->spares.next, struct queue_session, spare_of_service);
    return q->stop_step == QUEUE_RUNNING ? oldest->spare_until : 0;
}
