// SPDX-License-Identifier: Apache-2.0
// The requests that set a route up and change it (route_change.h).
#include "tests/sim/clients/route_change.h"
#include "proto/amqp09/method.h"
#include "proto/amqp09/table.h"
#include <stdio.h>

static void put_exchange(const struct route_change *c, const char *name, const char *alternate,
                         struct buf *out)
{
    struct buf arguments = {0};
    if (alternate) {
        table_put_text(&arguments, "alternate-exchange", alternate);
    }
    amqp_send_exchange_declare(out, c->channel,
                               &(struct amqp_exchange_declare){.exchange = span_str(name),
                                                               .type = span_str("direct"),
                                                               .durable = true,
                                                               .nowait = true,
                                                               .arguments = buf_span(&arguments)});
    buf_deinit(&arguments);
}

static void put_queue(const struct route_change *c, const char *name, bool is_last, struct buf *out)
{
    struct buf arguments = {0};
    table_put_text(&arguments, "x-queue-type", c->queue_type);
    amqp_send_queue_declare(
        out, c->channel,
        &(struct amqp_queue_declare){
            .queue = span_str(name), .durable = true, .nowait = !is_last, .arguments = buf_span(&arguments)});
    buf_deinit(&arguments);
}

static void put_binding(const struct route_change *c, const char *exchange, const char *queue, bool is_last,
                        struct buf *out)
{
    amqp_send_queue_bind(out, c->channel,
                         &(struct amqp_queue_bind){.queue = span_str(queue),
                                                   .exchange = span_str(exchange),
                                                   .routing_key = span_str(c->name),
                                                   .nowait = !is_last});
}

struct span route_change_exchange(const struct route_change *c)
{
    return span_str(c->former == FORMERLY_REPLACED_QUEUE ? "" : c->name);
}

void route_change_put_before(const struct route_change *c, struct buf *out)
{
    char other[64];
    snprintf(other, sizeof(other), "%s-other", c->name);
    if (c->former == FORMERLY_NOWHERE) {
        put_exchange(c, c->name, NULL, out);
    } else if (c->former == FORMERLY_ANOTHER_QUEUE) {
        put_exchange(c, c->name, NULL, out);
        put_queue(c, other, false, out);
        put_binding(c, c->name, other, false, out);
    } else if (c->former == FORMERLY_ALTERNATE_EXCHANGE) {
        put_exchange(c, c->name, "amq.direct", out);
        put_queue(c, other, false, out);
        put_binding(c, "amq.direct", other, false, out);
    }
    put_queue(c, c->name, true, out);
}

void route_change_put(const struct route_change *c, struct buf *out)
{
    if (c->former == FORMERLY_REPLACED_QUEUE) {
        amqp_send_queue_delete(out, c->channel,
                               &(struct amqp_queue_delete){.queue = span_str(c->name), .nowait = true});
        put_queue(c, c->name, true, out);
    } else {
        put_binding(c, c->name, c->name, true, out);
    }
}
