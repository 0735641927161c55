// SPDX-License-Identifier: Apache-2.0
// An AMQP 0-9-1 client with one channel in confirm mode. It sends its requests without waiting, and only
// records what arrives. A zeroed one is closed.
#pragma once
#include "tests/sim/node/sites.h"

// A message's body has its number and the site where it was published. The number is also its message-id.
struct plain_message {
    uint32_t number;
    uint32_t group;             // The header "group".
    uint32_t ttl_ms, delay_ms;  // 0: none.
    uint32_t bytes;             // The body is filled up to this.
    bool is_transient;
    const char *exchange;  // NULL: the default one.
};

struct plain_delivery {
    uint64_t tag, offset, at_ns;
    uint32_t number;
    enum world_site origin;
    bool is_redelivered;
};

struct plain_client {
    struct world *world;
    struct world_socket *socket;
    enum world_site site;
    struct buf in, out;
    bool is_open;          // The channel is in confirm mode.
    bool has_failed;       // Something was refused, returned, cancelled or closed. Nothing later is recorded.
    struct buf confirmed;  // A byte for each publish.
    uint64_t confirmed_through;
    uint32_t unconfirmed;
    struct buf deliveries;
    struct plain_delivery arriving;
    bool awaits_body;
};

void plain_connect(struct plain_client *c, struct world *w, uint32_t node, const char *vhost);
void plain_close(struct plain_client *c);  // By a reset. It may be closed already.
void plain_free(struct plain_client *c);   // In its place, once the world has ended.

// A durable queue. `arguments` has words such as "x-queue-type=quorum x-max-length=5", and perhaps
// "auto-delete".
void plain_declare(struct plain_client *c, const char *queue, const char *arguments);
uint64_t plain_publish(struct plain_client *c, const char *key, struct plain_message m);  // Returns its tag.
bool plain_is_confirmed(const struct plain_client *c, uint64_t tag);
// `offset` is negative unless the queue is a stream.
void plain_consume(struct plain_client *c, const char *queue, uint16_t prefetch, int64_t offset);
void plain_ack(struct plain_client *c, uint64_t tag);
void plain_heartbeat(struct plain_client *c);  // Only sending shows that a machine has lost its power.

static inline uint32_t plain_count(const struct plain_client *c)
{
    return (uint32_t)(c->deliveries.len / sizeof(struct plain_delivery));
}

static inline struct plain_delivery plain_at(const struct plain_client *c, uint32_t n)
{
    assert(n < plain_count(c));
    return ((const struct plain_delivery *)(const void *)c->deliveries.ptr)[n];
}
