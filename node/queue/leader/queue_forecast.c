// SPDX-License-Identifier: Apache-2.0
// Counts that include the publishes which are not committed yet, for applications that declare a queue before
// each message.
//
// A question follows the publishes of its worker to the leader, so the leader has proposed them when it is
// asked. In a queue that takes every message, each of them goes to a waiting consumer or becomes ready, which
// the leader can work out at once. Each answer says whether the queue is such a one. Otherwise, and whenever
// a publish may not have arrived, the question waits until the publishes are applied.
#include "node/queue/queue_forecast.h"
#include "node/base/minmax.h"
#include "node/queue/fifo/queue_fsm_pace.h"
#include "node/queue/leader/queue_leader.h"

// ---- the session's side ----

bool queue_session_forecast(struct queue_session *s)
{
    if (queue_session_number(s) == 0) {
        return false;  // Its type has a driver.
    }
    const struct queue_pending *publishes = &s->pending[QUEUE_STREAM_PUBLISH];
    if (!s->link->can_forecast || s->state != SESSION_ATTACHED || publishes->count == 0 ||
        s->unforeseeable_seq >= publishes->first || s->settles_count > 0 ||
        s->pending[QUEUE_STREAM_CONTROL].count > 0) {
        return false;
    }
    s->link->forecasts += s->forecast_seq == 0;
    s->forecast_seq = queue_pending_last(publishes);
    return true;
}

// A question can pass a large message on its way to another node.
void queue_forecast_published(struct queue_session *s, const struct queue_publish *p, uint64_t seq)
{
    enum { SMALL_BYTES = 16 << 10 };
    if (p->expiry_ms >= 0 || p->delay_ms > 0 ||
        p->header.len + p->body.len + p->body_more.len > SMALL_BYTES) {
        s->unforeseeable_seq = seq;
    }
}

void queue_forecast_end(struct queue_session *s)
{
    s->link->forecasts -= s->forecast_seq != 0;
    s->forecast_seq = 0;
}

void queue_forecast_spoil(struct queue_session *s)
{
    if (s->forecast_seq != 0) {
        s->link->can_forecast = false;
    }
}

// ---- the leader's side ----

bool queue_forecast_is_possible(struct queue_replica *r)
{
    const struct queue_fsm *f = queue_replica_state(r);
    const struct queue_settings *s = &f->settings;
    const struct queue_serving *serving = r->leading->serving;
    const bool takes_everything = s->max_length < 0 && s->max_length_bytes < 0 && !s->has_message_ttl &&
                                  s->deduplication_window_ms == 0 &&
                                  !queue_rules_restrict(queue_rules_of(s)) && !f->may_expire &&
                                  !queue_fsm_has_pace(f);
    const bool has_proposed_all =
        !r->wanted && !group_is_full(r->handle) &&
        (!serving || (serving->held.count == 0 && list_is_empty(&serving->stopped)));
    return takes_everything && has_proposed_all;
}

uint64_t queue_forecast_ready(const struct queue_replica *r)
{
    const struct queue_fsm *f = queue_replica_state(r);
    uint64_t left = r->leading->unapplied_enqueues;
    if (!f->busy || (f->ready_count > 0 && !f->has_more)) {  // A consumer that waits is in its slow start.
        return left;
    }
    list_each(item, &f->busy->classes)
    {
        const struct list *waiting = &list_entry(item, struct queue_class, link)->waiting;
        for (const struct list *l = waiting->next; l != waiting && left > 0; l = l->next) {
            const struct queue_fsm_consumer *c = list_entry(l, struct queue_fsm_consumer, waiting);
            left -= min_u64(left, c->prefetch > 0 ? c->prefetch - c->held : c->credit);
        }
    }
    return left;
}
