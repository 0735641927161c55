// SPDX-License-Identifier: Apache-2.0
// Consuming from the queues of the subscriptions that a connection has inherited. A queue that has been
// deleted meanwhile is declared and bound again, and a binding gets a key that the present user may have.
#include "node/protocol/mqtt/client.h"
#include "node/protocol/mqtt/sessions/lifetime.h"

static void after_binding(struct mqtt_client *c)
{
    struct mqtt_request *r = c->request;
    const enum rc rc = mqtt_steps_result(&c->steps);
    if (rc != RC_OK && rc != RC_STALE) {  // An unbind that met a write of the session is repeated.
        mqtt_close(c, MQTT_UNAVAILABLE, "a subscription cannot be bound again");
    } else if (!mqtt_filter_is_shared(r->terms.filter) &&
               mqtt_start_unbinding(c, &r->terms, &r->call, mqtt_topology_done)) {
        mqtt_wait(c, after_binding);
    } else {
        mqtt_subscriptions_resume(c);
    }
}

static void after_declaring(struct mqtt_client *c)
{
    if (mqtt_queue_of(c, &c->request->terms)) {
        mqtt_bind(c, after_binding);
    } else {
        mqtt_close(c, MQTT_UNAVAILABLE, "the queue of a subscription cannot be declared again");
    }
}

// Returns true if it has begun with a subscription, waits for a back end or the next turn, or has closed the
// connection.
static bool restore_next(struct mqtt_client *c)
{
    uint32_t count = 0;
    mqtt_subscriptions_each(sub, &c->subscriptions)
    {
        if (sub->binding == MQTT_BINDING_IS_READY) {
            continue;
        }
        if (count++ == MQTT_SUBSCRIPTIONS_PER_TURN) {
            mqtt_yield(c, mqtt_subscriptions_resume);
            return true;
        }
        if (!mqtt_choose_key(c->service, session_vhost(&c->session), mqtt_caller(c), &sub->terms)) {
            if (!mqtt_must_wait(c, mqtt_subscriptions_resume)) {
                mqtt_close(c, MQTT_NOT_AUTHORIZED, "the user may not have a binding of the stored session");
            }
            return true;
        }
        const bool is_lost = sub->binding == MQTT_BINDING_IS_LOST;
        sub->binding = MQTT_BINDING_IS_READY;
        if (!is_lost && !mqtt_needs_binding(c, &sub->terms)) {
            continue;
        }
        c->request->terms = sub->terms;
        if (mqtt_queue_of(c, &sub->terms)) {
            mqtt_bind(c, after_binding);
        } else {
            mqtt_declare(c, after_declaring);
        }
        return true;
    }
    return false;
}

// Returns false if it has closed the connection, or waits for a back end.
static bool may_read(struct mqtt_client *c, const struct broker_queue *q)
{
    struct session_error error;
    if (session_require(&c->session, ACCESS_READ, "queue", q->name, &error)) {
        return true;
    }
    if (!mqtt_must_wait(c, mqtt_subscriptions_resume)) {
        mqtt_close(c, MQTT_NOT_AUTHORIZED, error.text);
    }
    return false;
}

// A client that is accepted may rely on its expiry, so it is refused while a queue could end before that.
static void after_extending(struct mqtt_client *c)
{
    if (mqtt_steps_result(&c->steps) == RC_OK) {
        mqtt_subscriptions_resume(c);
    } else {
        mqtt_close(c, MQTT_UNAVAILABLE, "the x-expires of a queue of the session cannot be changed");
    }
}

void mqtt_subscriptions_resume(struct mqtt_client *c)
{
    if (!session_vhost(&c->session)) {
        mqtt_close(c, MQTT_UNAVAILABLE, "the vhost is deleted");
        return;
    }
    if (restore_next(c)) {
        return;
    }
    mqtt_sources_pause(c);  // No message may come before CONNACK.
    // A queue may still hold messages after the last UNSUBSCRIBE, and must not expire while the client is
    // here.
    for (uint8_t qos = 0; qos <= 1; qos++) {
        const struct broker_queue *q = mqtt_session_queue(session_vhost(&c->session), span_str(c->id), qos);
        if (q && !mqtt_sources_own(&c->sources, qos)) {
            if (!may_read(c, q) || mqtt_extend_queue(c, q, after_extending)) {
                return;
            }
            mqtt_source_start(c, q, NULL, qos);
        }
    }
    mqtt_subscriptions_each(sub, &c->subscriptions)
    {
        const bool is_new_source = !sub->source && mqtt_filter_is_shared(sub->terms.filter);
        const struct broker_queue *q = is_new_source ? mqtt_queue_of(c, &sub->terms) : NULL;
        if (q && (!may_read(c, q) || mqtt_extend_queue(c, q, after_extending))) {
            return;
        }
        if (!mqtt_subscription_consume(sub)) {
            mqtt_close(c, MQTT_UNAVAILABLE, "a queue of the session is not available");
            return;
        }
    }
    mqtt_old_copies_end(c);
    mqtt_accept(c);
}
