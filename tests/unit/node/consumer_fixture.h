// SPDX-License-Identifier: Apache-2.0
// Every way to receive messages, by protocol and queue type, on the nodes of protocol_fixture.h.
#pragma once
#include "tests/unit/node/flood_fixture.h"

enum { KB = 1000, MB = 1000 * KB, GETS = 40 };

struct way {
    const char *type;  // Of the queue. NULL: the client has its own.
    int dialect;
    bool uses_gets;
};

static const struct way WAYS[] = {
    {"classic", DIALECT_AMQP09, false}, {"quorum", DIALECT_AMQP09, false}, {"stream", DIALECT_AMQP09, false},
    {"classic", DIALECT_AMQP09, true},  {"quorum", DIALECT_AMQP09, true},  {"classic", DIALECT_AMQP10, false},
    {"quorum", DIALECT_AMQP10, false},  {"classic", DIALECT_STOMP, false}, {"quorum", DIALECT_STOMP, false},
    {"stream", DIALECT_STREAM, false},  {NULL, DIALECT_MQTT, false},
};
enum { WAYS_COUNT = sizeof(WAYS) / sizeof(WAYS[0]) };
// The others can read a backlog through a node that has no replica.
enum { REMOTE_WAYS_COUNT = WAYS_COUNT - 2 };

struct name {
    char text[16];
};

static inline struct name name_of(const char *prefix, int number)
{
    struct name name;
    snprintf(name.text, sizeof(name.text), "%s%d", prefix, number);
    return name;
}

// Makes the queue that gets what is published with the key `name`. A stream has only one replica.
static inline void way_prepare(const struct way *way, struct peer *admin, struct peer *consumer,
                               const char *name)
{
    if (way->type) {
        amqp09_declare(admin, name, way->type, strcmp(way->type, "stream") == 0);
    } else {
        DIALECTS[way->dialect].put_consume(consumer, name);
        peer_flush(consumer);
        wait_ms(200);
    }
}

// Asks for the queue's messages from the first one on.
static inline void way_put_consume(const struct way *way, struct peer *p, const char *name)
{
    if (way->uses_gets) {
        for (int i = 0; i < GETS; i++) {
            amqp_send_basic_get(&p->out, 1, &(struct amqp_basic_get){.queue = span_str(name)});
        }
    } else if (way->dialect == DIALECT_AMQP09 && strcmp(way->type, "stream") == 0) {
        struct buf arguments = {0};
        table_put_text(&arguments, "x-stream-offset", "first");
        amqp_send_basic_qos(&p->out, 1, &(struct amqp_basic_qos){.prefetch_count = 1000});
        amqp_send_basic_consume(
            &p->out, 1,
            &(struct amqp_basic_consume){.queue = span_str(name), .arguments = buf_span(&arguments)});
        buf_deinit(&arguments);
    } else if (way->type) {
        DIALECTS[way->dialect].put_consume(p, name);
    }
}

static inline void way_consume(const struct way *way, struct peer *p, const char *name)
{
    way_put_consume(way, p, name);
    peer_flush(p);
}
