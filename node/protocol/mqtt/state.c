// SPDX-License-Identifier: Apache-2.0
// The states of a client and of its consumers with their allowed moves, and the waiting between its steps.
#include "node/base/log.h"
#include "node/base/moves.h"
#include "node/protocol/mqtt/client.h"

enum { STEPS_PER_TURN = 128 };

// A client goes back to MQTT_CLAIMING if somebody else has written the record first.
static const uint32_t CLIENT_MOVES[MQTT_STATES] = {
    [MQTT_NEW] = MOVE_TO(MQTT_LOGGING_IN) | MOVE_TO(MQTT_CLOSED),
    [MQTT_LOGGING_IN] = MOVE_TO(MQTT_CHECKING) | MOVE_TO(MQTT_CLOSED),
    [MQTT_CHECKING] = MOVE_TO(MQTT_CLAIMING) | MOVE_TO(MQTT_CLOSED),
    [MQTT_CLAIMING] = MOVE_TO(MQTT_BEGINNING) | MOVE_TO(MQTT_CLOSED),
    [MQTT_BEGINNING] = MOVE_TO(MQTT_CLAIMING) | MOVE_TO(MQTT_OPEN) | MOVE_TO(MQTT_CLOSED),
    [MQTT_OPEN] = MOVE_TO(MQTT_CLOSED),
    [MQTT_CLOSED] = MOVE_TO(MQTT_DRAINING),
    [MQTT_DRAINING] = MOVE_TO(MQTT_STORING),
    [MQTT_STORING] = MOVE_TO(MQTT_ENDED),
};

#define TO_END (MOVE_TO(MQTT_SOURCE_ENDING) | MOVE_TO(MQTT_SOURCE_ABANDONING))
static const uint32_t SOURCE_MOVES[MQTT_SOURCE_STATES] = {
    [MQTT_SOURCE_RUNNING] = MOVE_TO(MQTT_SOURCE_SYNCING) | TO_END,
    [MQTT_SOURCE_SYNCING] = MOVE_TO(MQTT_SOURCE_SYNCED) | TO_END,
    [MQTT_SOURCE_SYNCED] = MOVE_TO(MQTT_SOURCE_RUNNING) | TO_END,
};

void mqtt_check_invariants(const struct mqtt_client *c)
{
    const bool is_connecting = c->state > MQTT_NEW && c->state < MQTT_OPEN;
    assert((c->step == NULL) == (c->wait == MQTT_IDLE));
    assert(!is_connecting || c->request);
    assert(mqtt_is_closed(c) || c->was_accepted == (c->state == MQTT_OPEN));
    assert(!mqtt_is_closed(c) || c->conn.state >= CONNECTION_FINISHING);
    assert(c->state != MQTT_ENDED || c->conn.state >= CONNECTION_CLOSED);
    assert(c->successor == MQTT_NO_SUCCESSOR || mqtt_is_closed(c));
    assert(c->state >= MQTT_BEGINNING || (c->subscriptions_count == 0 && c->saving == 0));
    assert(c->state != MQTT_OPEN || !c->is_lasting || c->ownership == MQTT_HAS_RECORD);
    assert(c->was_accepted || !c->publisher);
    assert(c->saved <= c->changes && c->saving <= c->changes);
    assert(c->sent_count <= map_count(&c->flights_by_id));
    assert(c->state < MQTT_DRAINING || map_count(&c->sources) == 0);
    assert(c->state < MQTT_STORING || (c->wait != MQTT_ANSWER && !c->publisher));
    assert(c->state != MQTT_ENDED || c->saving == 0);
}

void mqtt_move(struct mqtt_client *c, enum mqtt_state next)
{
    assert(move_is_allowed(CLIENT_MOVES, c->state, next));
    c->state = next;
    c->was_accepted |= next == MQTT_OPEN;
    mqtt_check_invariants(c);
}

void mqtt_source_move(struct mqtt_source *source, enum mqtt_source_state next)
{
    assert(move_is_allowed(SOURCE_MOVES, source->state, next));
    source->state = next;
}

// ---- running later ----

void mqtt_schedule_at(struct mqtt_client *c, uint64_t at_ns)
{
    timer_set_if_earlier(&c->service->timers, &c->timer, at_ns);
}

static void on_timer(struct timer *t)
{
    mqtt_schedule(container_of(t, struct mqtt_client, timer));
}

void mqtt_timers_turn(struct mqtt_service *s)
{
    if (timer_heap_next(&s->timers) != UINT64_MAX) {
        timer_heap_fire(&s->timers, mqtt_now_ns(s), on_timer);
    }
}

void mqtt_wait_in(struct mqtt_client *c, struct list *list)
{
    list_remove(&c->wait_link);
    list_add_tail(list, &c->wait_link);
}

void mqtt_schedule_some(struct list *waiting, uint32_t count_max)
{
    for (struct list *item; count_max-- > 0 && (item = list_pop(waiting));) {
        mqtt_schedule(list_entry(item, struct mqtt_client, wait_link));
    }
}

// ---- steps ----

static void set_step(struct mqtt_client *c, mqtt_step_fn *step, enum mqtt_wait wait, uint64_t change)
{
    assert(c->wait == MQTT_IDLE);
    c->step = step;
    c->wait = wait;
    c->step_needs = change;
}

void mqtt_then_if_saved(struct mqtt_client *c, mqtt_step_fn *step, uint64_t change)
{
    set_step(c, step, MQTT_READY, change);
    mqtt_schedule(c);
}

void mqtt_then(struct mqtt_client *c, mqtt_step_fn *step)
{
    mqtt_then_if_saved(c, step, 0);
}

void mqtt_yield(struct mqtt_client *c, mqtt_step_fn *step)
{
    set_step(c, step, MQTT_YIELDING, 0);
    mqtt_schedule(c);
}

void mqtt_wait(struct mqtt_client *c, mqtt_step_fn *step)
{
    set_step(c, step, MQTT_ANSWER, 0);
}

void mqtt_block(struct mqtt_client *c, mqtt_step_fn *step)
{
    set_step(c, step, MQTT_BLOCKED, 0);
}

void mqtt_resume(struct mqtt_client *c, enum rc rc)
{
    assert(c->wait == MQTT_ANSWER);
    c->wait = MQTT_READY;
    c->rc = rc;
    mqtt_schedule(c);
}

void mqtt_unblock(struct mqtt_client *c)
{
    if (c->wait == MQTT_BLOCKED) {
        c->wait = MQTT_READY;
        mqtt_schedule(c);
    }
}

bool mqtt_must_wait(struct mqtt_client *c, mqtt_step_fn *step)
{
    const bool must_wait = session_must_wait(&c->session);
    if (must_wait) {
        mqtt_block(c, step);
    }
    return must_wait;
}

void mqtt_barrier_then(struct mqtt_client *c, mqtt_step_fn *step)
{
    const struct mqtt_service *s = c->service;
    mqtt_wait(c, step);
    metastore_catch_up(s->metastore, s->shared->cluster.worker, mqtt_meta_done, c);
}

static void on_passed(struct gate_wait *w)
{
    struct mqtt_client *c = container_of(w, struct mqtt_request, at_gate)->client;
    mqtt_resume(c, gate_trouble(mqtt_gate(c->service)));
}

void mqtt_gate_then(struct mqtt_client *c, mqtt_step_fn *step)
{
    struct gate *gate = mqtt_gate(c->service);
    struct gate_wait *w = &c->request->at_gate;
    const uint64_t ticket = gate_enter(gate);
    mqtt_wait(c, step);
    list_init(&w->link);
    if (gate_has_passed(gate, ticket)) {
        on_passed(w);
    } else {
        gate_wait(gate, w, ticket, on_passed);
    }
}

void mqtt_broker_done(void *ctx, const struct broker_result *r)
{
    struct mqtt_client *c = ctx;
    if (r->rc != RC_OK && r->rc != RC_STALE) {
        log_warning("connection %s: %s", c->session.name, r->text);
    }
    c->code = r->code;
    mqtt_resume(c, r->rc);
}

void mqtt_meta_done(void *ctx, const struct meta_result *r)
{
    mqtt_resume(ctx, r->rc);
}

void mqtt_topology_done(struct topology_call *call, const struct broker_result *r)
{
    mqtt_broker_done(container_of(call, struct mqtt_request, call)->client, r);
}

void mqtt_round_done(struct mqtt_round *round)
{
    mqtt_resume(container_of(round, struct mqtt_request, round)->client, RC_OK);
}

void mqtt_steps_run(struct mqtt_client *c)
{
    if (c->wait == MQTT_YIELDING) {
        c->wait = MQTT_READY;
    }
    for (int count = 0; !mqtt_is_closed(c) && c->wait == MQTT_READY && c->saved >= c->step_needs; count++) {
        if (count == STEPS_PER_TURN) {
            mqtt_schedule(c);
            return;
        }
        mqtt_step_fn *step = c->step;
        c->step = NULL;
        c->wait = MQTT_IDLE;
        step(c);
    }
}
