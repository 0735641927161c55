// SPDX-License-Identifier: Apache-2.0
// A connection of warren-load. Opening it waits for the broker; afterwards the loop reads and writes.
#include "tests/tools/load.h"
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

enum { ANSWER_S = 300 };

uint64_t now_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static void on_failure(struct load_socket *s, const char *why)
{
    struct connection *c = container_of(s, struct connection, socket);
    c->is_failed = true;
    if (!c->is_closed && c->totals->failed++ == 0) {
        snprintf(c->totals->error, sizeof(c->totals->error), "port %d: %s", c->port, why);
    }
}

static void on_method(struct amqp_client *a, const struct amqp_method *m)
{
    struct connection *c = container_of(a, struct connection, amqp);
    if (m->id == AMQP_BASIC_DELIVER_ID) {
        c->tag = m->basic_deliver.delivery_tag;
        c->is_redelivered = m->basic_deliver.redelivered;
    } else if (m->id == AMQP_CONNECTION_CLOSE_OK_ID) {
        c->is_closed = true;
    } else if (m->id == AMQP_QUEUE_DECLARE_OK_ID && c->declares_open > 0) {
        c->declares_open--;
    } else if (c->options->declare > 0 && m->id != AMQP_CHANNEL_OPEN_OK_ID) {
        declarer_on_method(c, m);
    }
}

static void declare_queues(struct connection *c)
{
    const struct options *o = c->options;
    const int of = (int)c->number < o->producers ? o->producers : o->consumers;
    for (int i = 0; i < o->queues; i++) {
        if (options_is_share(o, i, connection_number(c), of)) {
            amqp_send_queue_declare(&c->socket.out, AMQP_CLIENT_CHANNEL,
                                    &(struct amqp_queue_declare){.queue = span_str(o->names[i]), .durable = true});
            c->declares_open++;
        }
    }
    while (c->declares_open > 0 && load_socket_wait(&c->socket, ANSWER_S)) {
    }
}

void connection_open(struct connection *c)
{
    static const struct amqp_client_handlers handlers = {on_method, producer_on_confirm, consumer_on_body};
    const struct amqp_client_login login = {
        .product = "warren-load", .user = c->options->user, .password = c->options->password, .vhost = "/"};
    char port[16];
    snprintf(port, sizeof(port), "%d", c->port);
    c->socket.on_failure = on_failure;
    load_socket_connect(&c->socket, "127.0.0.1", port, false, NULL);
    amqp_client_start(&c->amqp, &c->socket, &login, &handlers);
    while (!c->amqp.is_open && load_socket_wait(&c->socket, ANSWER_S)) {
    }
    if (c->options->has_declare) {
        declare_queues(c);
    }
}

void connection_deinit(struct connection *c)
{
    load_socket_deinit(&c->socket);
    free(c->sent_at);
    free(c->confirmed.words);
    free(c->seen.words);
    free(c->highest_seen);
}
