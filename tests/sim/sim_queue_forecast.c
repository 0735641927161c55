// SPDX-License-Identifier: Apache-2.0
// Publishers ask for counts that include their uncommitted commands (node/queue/queue_forecast.h).
//
// The answer must lie between the lowest and the highest count that the committed state has had since those
// commands, less what the leader may have delivered early. That can be judged once the same leader has
// confirmed a later publish, because everything that it had looked at is committed by then.
#include "node/base/minmax.h"
#include "node/queue/queue_forecast.h"
#include "tests/sim/sim_queue.h"

static bool is_committed(const struct channel *c)
{
    const struct queue_fsm_session *s =
        c->book->has_state ? queue_fsm_session_find(&c->book->state, c->forecast.session) : NULL;
    return s && s->seq[QUEUE_STREAM_PUBLISH] >= c->forecast.seq[QUEUE_STREAM_PUBLISH] &&
           s->seq[QUEUE_STREAM_CONTROL] >= c->forecast.seq[QUEUE_STREAM_CONTROL];
}

static void on_count(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct channel *c = ctx;
    c->infos--;
    c->forecast.state = rc == RC_OK ? FORECAST_ANSWERED : FORECAST_NONE;
    c->forecast.ready = info->ready;
    c->forecast.published = c->published.len / sizeof(uint32_t);
}

static void ask(struct channel *c)
{
    const uint64_t number = queue_session_forecast(c->session);
    c->forecast =
        (struct sim_forecast){.session = c->session->id, .attach = c->session->attach, .least = UINT64_MAX};
    for (int i = 0; i < QUEUE_STREAMS; i++) {
        c->forecast.seq[i] = queue_pending_last(&c->session->pending[i]);
    }
    if (number != 0 && !is_committed(c)) {
        const struct queue_target t = sim_queue_target(c->node->sim, c->book->slot);
        c->forecast.state = FORECAST_ASKED;
        c->infos++;
        queue_info_forecast(sim_queue_service(c->node), &t, number, 1000, on_count, c);
    }
}

void sim_forecast_act(struct channel *c)
{
    struct sim_forecast *f = &c->forecast;
    if (f->state == FORECAST_ANSWERED && c->settled > f->published) {
        f->state = FORECAST_NONE;
        if (c->session->attach == f->attach && (f->ready < f->least || f->ready > f->most)) {
            sim_violation(c->node->sim,
                          "channel %u is told of %llu messages, but its queue has had %llu to %llu",
                          c->number, (unsigned long long)f->ready, (unsigned long long)f->least,
                          (unsigned long long)f->most);
        }
    }
    if (f->state == FORECAST_NONE && sim_chance(c->node->sim, 8)) {
        ask(c);
    }
}

void sim_forecast_committed(struct sim *s, const struct book *b)
{
    const struct queue_state *x = queue_state(s);
    const uint64_t ready = b->state.ready_count;
    for (uint32_t i = 0; i < x->channels_count; i++) {
        struct channel *c = x->channels[i];
        if (c->book == b && c->forecast.state != FORECAST_NONE && is_committed(c)) {
            c->forecast.least =
                min_u64(c->forecast.least, ready - min_u64(ready, queue_fsm_ahead_max(&b->state)));
            c->forecast.most = max_u64(c->forecast.most, ready);
        }
    }
}
