// SPDX-License-Identifier: Apache-2.0
// Running a client later: at a time, when a list of the service wakes it, or with the next step of a request.
#include "node/base/log.h"
#include "node/base/reply_code.h"
#include "node/protocol/mqtt/client.h"

enum { STEPS_PER_TURN = 128 };

void mqtt_steps_init(struct mqtt_client *c)
{
    list_init(&c->steps.link);
}

void mqtt_steps_deinit(struct mqtt_client *c)
{
    timer_cancel(&c->service->timers, &c->steps.timer);
    list_remove(&c->steps.link);
}

// ---- running later ----

void mqtt_schedule_at(struct mqtt_client *c, uint64_t at_ns)
{
    timer_set_if_earlier(&c->service->timers, &c->steps.timer, at_ns);
}

static void on_timer(struct timer *t)
{
    mqtt_schedule(container_of(t, struct mqtt_client, steps.timer));
}

void mqtt_timers_turn(struct mqtt_service *s)
{
    if (timer_heap_next(&s->timers) != UINT64_MAX) {
        timer_heap_fire(&s->timers, mqtt_now_ns(s), on_timer);
    }
}

void mqtt_wait_in(struct mqtt_client *c, struct list *list)
{
    list_remove(&c->steps.link);
    list_add_tail(list, &c->steps.link);
}

const struct mqtt_client *mqtt_first_waiting(const struct list *waiting)
{
    return list_entry(waiting->next, struct mqtt_client, steps.link);
}

void mqtt_schedule_some(struct list *waiting, uint32_t count_max)
{
    for (struct list *item; count_max-- > 0 && (item = list_pop(waiting));) {
        mqtt_schedule(list_entry(item, struct mqtt_client, steps.link));
    }
}

// ---- steps ----

static void set_step(struct mqtt_client *c, mqtt_step_fn *step, enum mqtt_wait wait, uint64_t change)
{
    assert(c->steps.wait == MQTT_IDLE);
    c->steps.next = step;
    c->steps.wait = wait;
    c->steps.needs = change;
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
    assert(c->steps.wait == MQTT_ANSWER);
    c->steps.wait = MQTT_READY;
    c->steps.rc = rc;
    mqtt_schedule(c);
}

void mqtt_unblock(struct mqtt_client *c)
{
    if (c->steps.wait == MQTT_BLOCKED) {
        c->steps.wait = MQTT_READY;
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

void mqtt_log_failure(const struct mqtt_client *c, const struct broker_result *r)
{
    log_warning("connection %s: %s", c->session.name, r->text);
}

void mqtt_broker_done(void *ctx, const struct broker_result *r)
{
    struct mqtt_client *c = ctx;
    if (r->rc != RC_OK && r->rc != RC_STALE) {
        mqtt_log_failure(c, r);
    }
    c->steps.code = r->code;
    mqtt_resume(c, r->rc);
}

bool mqtt_steps_were_denied(const struct mqtt_steps *steps)
{
    return steps->code == REPLY_ACCESS_REFUSED;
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
    if (c->steps.wait == MQTT_YIELDING) {
        c->steps.wait = MQTT_READY;
    }
    for (int count = 0; !mqtt_is_closed(c) && c->steps.wait == MQTT_READY &&
                        mqtt_session_is_saved(&c->session_state, c->steps.needs);
         count++) {
        if (count == STEPS_PER_TURN) {
            mqtt_schedule(c);
            return;
        }
        mqtt_step_fn *step = c->steps.next;
        c->steps.next = NULL;
        c->steps.wait = MQTT_IDLE;
        step(c);
    }
}
