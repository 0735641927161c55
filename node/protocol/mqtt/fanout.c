// SPDX-License-Identifier: Apache-2.0
// A large message for many direct subscribers. The worker keeps and charges one copy, which their outputs
// share. Writing it to a socket is still a copy, so only some of them get it in each turn.
#include "node/protocol/mqtt/client.h"

struct mqtt_fanout {
    struct budget *budget;
    uint32_t holds;
    size_t bytes;  // The spans lie behind this struct.
    struct span exchange;
    struct mqtt_message message;
};

static void release(void *owner)
{
    struct mqtt_fanout *f = owner;
    if (--f->holds == 0) {
        budget_release(f->budget, BUDGET_OUTPUT, f->bytes);
        free(f);
    }
}

void mqtt_fanout_begin(struct mqtt_service *s, struct span exchange, const struct mqtt_message *m)
{
    struct mqtt_direct *d = &s->direct;
    assert(!d->fanout);
    const size_t bytes = exchange.len + m->topic.len + m->properties.len + m->payload.len;
    if (budget_is_spent(s->shared->budget, BUDGET_OUTPUT)) {
        list_each(item, &d->receivers)
        {
            if (!connection_has_memory_for(&list_entry(item, struct mqtt_client, receiver.link)->conn,
                                           bytes)) {
                list_remove(item);
                s->counters[MQTT_COUNT_DROPPED]++;
            }
        }
    }
    if (list_is_empty(&d->receivers)) {
        return;
    }
    struct mqtt_fanout *f = d->fanout = mem_alloc(sizeof(*f) + bytes);
    *f = (struct mqtt_fanout){.budget = s->shared->budget, .holds = 1, .bytes = bytes, .message = *m};
    uint8_t *at = (uint8_t *)(f + 1);
    f->exchange = mqtt_copy_span(&at, exchange);
    f->message.topic = mqtt_copy_span(&at, m->topic);
    f->message.properties = mqtt_copy_span(&at, m->properties);
    f->message.payload = mqtt_copy_span(&at, m->payload);
    budget_charge(f->budget, BUDGET_OUTPUT, bytes);
    mqtt_fanout_continue(s);
}

// At least one subscriber gets it, however large it is.
void mqtt_fanout_continue(struct mqtt_service *s)
{
    struct mqtt_direct *d = &s->direct;
    struct mqtt_fanout *f = d->fanout;
    for (struct list *item; (item = list_pop(&d->receivers));) {
        struct mqtt_client *c = list_entry(item, struct mqtt_client, receiver.link);
        d->steps += mqtt_deliver_direct(c, f->exchange, &f->message) + f->bytes / MQTT_STEP_BYTES;
        if (d->steps >= MQTT_STEPS_PER_TURN && !list_is_empty(&d->receivers)) {
            return;
        }
    }
    d->fanout = NULL;
    release(f);
}

bool mqtt_fanout_has(const struct mqtt_service *s, struct span payload)
{
    return s->direct.fanout && payload.ptr == s->direct.fanout->message.payload.ptr;
}

void mqtt_fanout_put(struct mqtt_client *c)
{
    struct mqtt_fanout *f = c->service->direct.fanout;
    f->holds++;
    connection_put_charged(&c->conn, f->message.payload, release, f);
}
