// SPDX-License-Identifier: Apache-2.0
// A client as a consumer: subscribing, holding deliveries, and settling them.
#include "tests/sim/clients/client.h"

#define BATCH_WAIT_NS (3 * SIM_S)

static void move(struct client *c, enum consumer_state next)
{
    const struct sink *sink = c->style.sink;
    if (sink->kind == SINK_TEMPORARY && !c->style.is_intruder) {
        if (next == CONSUMER_ACTIVE) {
            ledger_close_excuse(&c->run->ledger, sink, RUN_SPREAD_NS);
        } else if (c->consumer == CONSUMER_ACTIVE) {
            ledger_open_excuse(&c->run->ledger, sink);
        }
    }
    c->consumer = next;
    c->consumer_ns = run_now(c->run);
}

// ---- subscribing ----

void client_subscribe(struct client *c)
{
    const bool starts_over = c->run->phase == RUN_LOADED && client_reads_stream(c) && run_chance(c->run, 6);
    const uint64_t asked_ns = c->reading.started_ns;
    ledger_start_reading(&c->run->ledger, &c->reading, starts_over ? 0 : c->reading.next_offset);
    if (c->style.protocol->is_getting && c->style.protocol->is_getting(c)) {
        c->reading.started_ns = asked_ns;  // The next delivery answers that request, and may be under way.
    }
    client_log(c, "subscribes to %s with a prefetch of %u", c->style.sink->name, c->style.prefetch);
    c->has_consumed = true;
    c->reading.follows_held = c->held_count > 0;
    c->has_kept_held |= c->held_count > 0;
    move(c, CONSUMER_STARTING);
    c->style.protocol->subscribe(c);
}

void client_subscribed(struct client *c)
{
    if (c->style.is_intruder) {
        client_violation(c, "may consume from %s without the permission", c->style.sink->name);
    } else if (c->consumer == CONSUMER_STARTING) {
        client_log(c, "has subscribed");
        move(c, CONSUMER_ACTIVE);
    } else if (c->consumer != CONSUMER_NONE) {
        client_violation(c, "gets the answer to a subscription that it has not asked for");
    }
}

// Settlements of an open transaction could not be committed any more.
static bool has_uncommitted(const struct client *c)
{
    for (uint32_t i = 0; i < c->held_count; i++) {
        if (c->held[i].state != HELD_THINKING) {
            return true;
        }
    }
    return false;
}

void client_unsubscribe(struct client *c)
{
    if (!c->style.protocol->keeps_deliveries && has_uncommitted(c)) {
        return;
    }
    client_log(c, "unsubscribes");
    move(c, CONSUMER_ENDING);
    if (!c->style.protocol->keeps_deliveries) {
        c->held_count = 0;
    }
    c->style.protocol->unsubscribe(c);
}

// The answer to an orderly end waits for earlier settlements. After a failure, though, an acknowledgement
// may have been that of an early delivery which the next leader does not know.
static void finalize_settled(struct client *c, bool is_promised)
{
    for (size_t pos = 0; is_promised && pos < c->settled.len; pos += sizeof(struct held)) {
        struct held h;
        memcpy(&h, c->settled.ptr + pos, sizeof(h));
        if (run_is_steady_since(c->run, h.message->sent_ns) && !c->style.sink->has_timeout) {
            ledger_finalize(&c->run->ledger, h.message, c->style.sink, h.arrived_ns);
        }
    }
    c->settled.len = 0;
}

static void on_subscribe_due(struct sim *s, void *arg, uint64_t epoch)
{
    (void)s;
    struct client *c = arg;
    if (epoch == c->epoch && client_can_act(c) && c->consumer == CONSUMER_NONE) {
        client_subscribe(c);
        client_end_event(c);
    }
}

void client_unsubscribed(struct client *c)
{
    if (c->consumer != CONSUMER_ENDING) {
        return;  // The broker has cancelled it first.
    }
    client_log(c, "has unsubscribed");
    // The client may have settled more since it asked.
    finalize_settled(c, c->style.protocol->has_final_goodbye && !c->style.protocol->keeps_deliveries);
    move(c, CONSUMER_NONE);
    client_after(c, run_between(c->run, 0, 20 * SIM_MS), on_subscribe_due);
}

void client_cancelled(struct client *c, const char *why)
{
    client_check_reason(c, why);
    if (!c->style.protocol->keeps_deliveries) {
        c->held_count = 0;
    }
    if (c->consumer != CONSUMER_ENDING) {
        move(c, CONSUMER_NONE);
    }
}

void client_end_consuming(struct client *c, bool is_orderly, uint64_t linger_ns)
{
    const struct client_style *style = &c->style;
    if (!c->has_consumed) {
        return;
    }
    finalize_settled(c, is_orderly && style->protocol->has_final_goodbye);
    if (!style->is_intruder) {
        c->run->ledger.sinks[style->sink->index].failures++;
        // What is sent without acknowledgement is lost with the socket. MQTT's DISCONNECT does not wait for
        // it.
        if (style->is_auto_ack && (!is_orderly || style->protocol == &client_mqtt)) {
            ledger_excuse(&c->run->ledger, style->sink, linger_ns);
        }
    }
    move(c, CONSUMER_NONE);
    c->held_count = 0;
    c->has_consumed = c->is_settle_due = false;
}

// ---- deliveries ----

uint32_t client_count_held(const struct client *c)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < c->held_count; i++) {
        count += c->held[i].reading == c->reading.id && c->held[i].state != HELD_COMMITTING;
    }
    return count;
}

void client_hold(struct client *c, struct message *m, uint64_t tag)
{
    const struct client_protocol *protocol = c->style.protocol;
    const bool is_subscribed = c->consumer == CONSUMER_STARTING || c->consumer == CONSUMER_ACTIVE;
    if (!is_subscribed && !protocol->keeps_deliveries) {
        return;
    }
    if (c->held_count == CLIENT_HELD_MAX) {
        client_violation(c, "holds more deliveries than all its subscriptions allow");
        return;
    }
    c->held[c->held_count++] =
        (struct held){.message = m, .tag = tag, .reading = c->reading.id, .arrived_ns = run_now(c->run)};
    if (!protocol->has_own_credit && client_count_held(c) > c->style.prefetch) {
        client_violation(c, "has more unsettled deliveries than its prefetch of %u", c->style.prefetch);
    }
    client_settle_soon(c);
}

struct message *client_delivered(struct client *c, const struct delivery *d)
{
    const struct sink *sink = c->style.sink;
    if (!sink || c->style.is_intruder || !c->has_consumed) {
        client_violation(c, "gets a message that it has not asked for or may not read");
        return NULL;
    }
    struct message *m = ledger_deliver(&c->run->ledger, sink, &c->reading, d);
    if (!m) {
        return NULL;
    }
    client_log(c, "gets message %u from %s%s%s", m->id, sink->name, d->is_redelivered ? ", redelivered" : "",
               d->is_retained ? ", retained" : "");
    if (operator_has_revoked(c->run, c->style.user, c->style.vhost, m->sent_ns)) {
        client_violation(c, "gets message %u after its user has lost the permission", m->id);
    }
    if (c->run->pace) {
        pace_check_delivery(c, m);
    }
    if (d->is_settled) {
        ledger_settle(m, sink, OUTCOME_ACCEPT);
    } else if (message_is_poison(m, sink)) {
        client_hold(c, m, d->tag);
        poison_delivered(c, m);
    } else {
        client_hold(c, m, d->tag);
    }
    client_may_misbehave(c, 40);
    return m;
}

// ---- settling ----

static bool removes(const struct client *c, const struct held *h)
{
    return h->message && !client_reads_stream(c) &&
           (h->outcome == OUTCOME_ACCEPT || (h->outcome == OUTCOME_DISCARD && !c->style.sink->is_loop));
}

static void remove_held(struct client *c, uint32_t index)
{
    c->held_count--;
    memmove(&c->held[index], &c->held[index + 1], (c->held_count - index) * sizeof(c->held[0]));
}

static enum outcome choose_outcome(const struct client *c)
{
    if (c->run->phase == RUN_LOADED && c->style.sink->is_loop && run_chance(c->run, 2)) {
        return OUTCOME_DISCARD;
    }
    if (c->run->phase != RUN_LOADED || c->style.outcomes == 0 || !run_chance(c->run, 5)) {
        return OUTCOME_ACCEPT;
    }
    return (enum outcome)__builtin_ctz(run_pick_bit(c->run, c->style.outcomes));
}

static bool can_settle(const struct client *c, const struct held *h)
{
    return h->state == HELD_THINKING && !(h->message && message_is_poison(h->message, c->style.sink));
}

// Returns false if there is nothing to settle.
static bool settle_next(struct client *c)
{
    static const char *const VERBS[] = {"accepts", "requeues", "fails", "discards"};
    uint32_t index = 0;
    while (index < c->held_count && !can_settle(c, &c->held[index])) {
        index++;
    }
    if (index == c->held_count) {
        return false;
    }
    struct held *h = &c->held[index];
    h->outcome = choose_outcome(c);
    client_log(c, "%s message %u", VERBS[h->outcome], h->message ? h->message->id : 0);
    c->style.protocol->settle(c, h);
    if (h->outcome == OUTCOME_DISCARD && c->style.sink->is_loop) {
        run_aim_fault(c->run, world_any_node(c->run->world), 10, 30 * SIM_MS);
    }
    if (client_is_transacted(c)) {
        h->state = HELD_UNCOMMITTED;
        client_commit_soon(c);
        return true;
    }
    if (h->message) {
        ledger_settle(h->message, c->style.sink, h->outcome);
    }
    if (removes(c, h)) {
        buf_bytes(&c->settled, h, sizeof(*h));
    }
    remove_held(c, index);
    return true;
}

static void on_settle_due(struct sim *s, void *arg, uint64_t epoch)
{
    (void)s;
    struct client *c = arg;
    if (epoch != c->epoch) {
        return;
    }
    c->is_settle_due = false;
    if (c->held_count > 0 && c->held_count < c->style.batch &&
        run_now(c->run) < c->held[0].arrived_ns + BATCH_WAIT_NS) {
        c->is_settle_due = true;
        client_after(c, 50 * SIM_MS, on_settle_due);
        return;
    }
    if (!client_can_act(c) || !settle_next(c)) {
        return;
    }
    if (c->style.takes_one && c->run->phase == RUN_LOADED && c->consumer == CONSUMER_ACTIVE) {
        client_unsubscribe(c);
    } else {
        uint32_t more = run_pick(c->run, 4) + c->style.batch;
        while (more > 0 && settle_next(c)) {
            more--;
        }
    }
    client_settle_soon(c);
    client_end_event(c);
}

void client_settle_soon(struct client *c)
{
    if (c->held_count > 0 && !c->is_settle_due) {
        c->is_settle_due = true;
        const uint64_t think_ns = c->run->phase == RUN_LOADED ? c->style.think_ns : SIM_MS;
        client_after(c, run_between(c->run, 0, think_ns), on_settle_due);
    }
}

// ---- transactions ----

void client_commit_settlements(struct client *c)
{
    for (uint32_t i = 0; i < c->held_count && !c->is_rolling_back; i++) {
        struct held *h = &c->held[i];
        if (h->state == HELD_UNCOMMITTED) {
            h->state = HELD_COMMITTING;
            ledger_settle(h->message, c->style.sink, h->outcome);
        }
    }
}

// After a rollback the deliveries are unsettled again. Only AMQP 0-9-1 promises that a commit is final.
void client_end_transaction(struct client *c)
{
    for (uint32_t i = c->held_count; i-- > 0;) {
        struct held *h = &c->held[i];
        if (h->state != HELD_COMMITTING) {
            h->state = HELD_THINKING;
            continue;
        }
        if (removes(c, h) && c->style.protocol == &client_amqp09 && !c->style.sink->has_timeout) {
            ledger_finalize(&c->run->ledger, h->message, c->style.sink, h->arrived_ns);
        }
        remove_held(c, i);
    }
    client_settle_soon(c);
}
