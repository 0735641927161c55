// SPDX-License-Identifier: Apache-2.0
// Consumer timeouts: the leader notices a delivery that has been held for too long, and tells its session.
//
// The session then cancels the consumer and gives the overdue deliveries back with ordinary commands, so the
// log and the state machine know nothing of timeouts. A notice that is lost is sent again. A new leader
// starts the full time again. Deliveries that are sent within 1/64 of the timeout share one timestamp, that
// of the last.
#include "node/base/retry.h"
#include "node/queue/leader/queue_leader.h"

enum {
    STEPS = 64,
    CHECK_INTERVAL_NS = 50 * QUEUE_NS_PER_MS,  // A check walks all consumers of the queue.
};
#define TIMEOUT_MAX_MS (1ull << 40)

struct step {
    uint64_t through;  // The last delivery number of the step.
    uint64_t first_sent_at, last_sent_at;
};

uint64_t queue_consumer_timeout_ms(const struct queue_service *q, const struct queue_settings *settings)
{
    if (settings->has_consumer_timeout) {
        return (uint64_t)settings->consumer_timeout_ms;
    }
    if (settings->is_classic && !queue_rules_of(settings)->has_default_timeout) {
        return q->config.classic_consumer_timeout_ms;
    }
    return q->config.consumer_timeout_ms;
}

// Returns UINT64_MAX if there is no timeout.
static uint64_t timeout_ms_of(const struct queue_server_consumer *c)
{
    const struct queue_replica *r = c->server->replica;
    const struct queue_settings *s = &r->fsm->settings;
    if (c->fsm->is_no_ack) {
        return UINT64_MAX;
    }
    if (c->fsm->has_timeout) {
        return c->fsm->timeout_ms < TIMEOUT_MAX_MS ? c->fsm->timeout_ms : UINT64_MAX;
    }
    const uint64_t ms = queue_consumer_timeout_ms(r->service, s);
    return ms > 0 || s->has_consumer_timeout ? ms : UINT64_MAX;
}

static struct step *steps_of(const struct queue_server_consumer *c, size_t *count)
{
    *count = c->steps.len / sizeof(struct step);
    return (struct step *)(void *)c->steps.ptr;
}

// Forgets the steps that are settled, and adds what was sent since the last call.
static void update_steps(struct queue_server_consumer *c, uint64_t timeout_ns, uint64_t now)
{
    const struct queue_unsettled *oldest = queue_fsm_next(c->fsm, 0);
    const uint64_t sent = c->cursor < c->fsm->next_number ? c->cursor : c->fsm->next_number - 1;
    size_t count, settled = 0;
    struct step *steps = steps_of(c, &count);
    while (settled < count && (!oldest || steps[settled].through < oldest->number)) {
        settled++;
    }
    if (settled > 0) {
        buf_consume(&c->steps, settled * sizeof(*steps));
        count -= settled;
    }
    if (!oldest || sent < oldest->number || (count > 0 && sent <= steps[count - 1].through)) {
        return;
    }
    if (count > 0 && now - steps[count - 1].first_sent_at <= timeout_ns / STEPS) {
        steps[count - 1].through = sent;
        steps[count - 1].last_sent_at = now;
        return;
    }
    const struct step step = {.through = sent, .first_sent_at = now, .last_sent_at = now};
    buf_bytes(&c->steps, &step, sizeof(step));
}

static void check_by(struct queue_server_consumer *c, uint64_t at)
{
    struct queue_serving *serving = c->server->replica->leading->serving;
    serving->timeouts_at = at < serving->timeouts_at ? at : serving->timeouts_at;
}

void queue_timeout_sent(struct queue_server_consumer *c)
{
    const uint64_t timeout_ms = timeout_ms_of(c);
    if (timeout_ms == UINT64_MAX) {
        return;
    }
    const bool was_watched = c->steps.len > 0;
    const uint64_t now = queue_service_now(c->server->replica->service);
    update_steps(c, timeout_ms * QUEUE_NS_PER_MS, now);
    if (!was_watched && c->steps.len > 0) {
        check_by(c, now + timeout_ms * QUEUE_NS_PER_MS);
    }
}

static void tell(struct queue_server_consumer *c, uint64_t through, uint64_t timeout_ms)
{
    struct queue_server *v = c->server;
    const struct queue_timeout_wire w = {
        .through = through, .timeout_ms = timeout_ms, .consumer = c->fsm->id};
    if (v->local) {
        queue_client_timed_out(v->local, v->attach, &w);
        return;
    }
    const size_t at = queue_lane_begin(v->lane, QUEUE_ITEM_TIMED_OUT, v->replica->group, v->id, v->attach);
    buf_bytes(&v->lane->out, &w, sizeof(w));
    queue_lane_end(v->lane, at);
}

static void check_consumer(struct queue_server_consumer *c, uint64_t now)
{
    const uint64_t timeout_ms = timeout_ms_of(c);
    if (timeout_ms == UINT64_MAX) {
        buf_deinit(&c->steps);
        return;
    }
    const uint64_t timeout_ns = timeout_ms * QUEUE_NS_PER_MS;
    update_steps(c, timeout_ns, now);
    size_t count, overdue = 0;
    const struct step *steps = steps_of(c, &count);
    while (overdue < count && steps[overdue].last_sent_at + timeout_ns <= now) {
        overdue++;
    }
    if (overdue < count) {
        const uint64_t at = steps[overdue].last_sent_at + timeout_ns;
        check_by(c, at > now + CHECK_INTERVAL_NS ? at : now + CHECK_INTERVAL_NS);
    }
    if (overdue > 0) {
        check_by(c, now + retry_shortest_ns(RETRY_UNANSWERED));
        tell(c, steps[overdue - 1].through, timeout_ms);
    }
}

uint64_t queue_timeout_turn(struct queue_replica *r, uint64_t now)
{
    struct queue_serving *serving = r->leading->serving;
    if (!serving) {
        return UINT64_MAX;
    }
    const uint64_t version = queue_replica_state(r)->settings.metadata_version;
    if (now >= serving->timeouts_at || version != serving->timeouts_version) {
        serving->timeouts_at = UINT64_MAX;
        serving->timeouts_version = version;
        list_each(v, &serving->servers)
        {
            list_each(c, &list_entry(v, struct queue_server, link)->consumers)
            {
                check_consumer(list_entry(c, struct queue_server_consumer, link), now);
            }
        }
    }
    return serving->timeouts_at;
}
