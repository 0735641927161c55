// SPDX-License-Identifier: Apache-2.0
// AMQP 1.0 in the registry of protocols. It is a guest on the ports of AMQP 0-9-1.
#include "node/base/mem.h"
#include "node/protocol/amqp10/client.h"
#include "node/protocol/registry.h"

enum { SCRATCH_KEPT_BYTES = 1 << 20 };

static void *start(const struct protocol_setup *setup)
{
    struct amqp10_service *s = mem_zalloc(sizeof(*s));
    s->sessions = setup->sessions;
    s->shared = session_service_config(setup->sessions);
    s->node = setup->settings;
    s->metrics = setup->metrics;
    list_init(&s->due_clients);
    list_init(&s->due_links);
    list_init(&s->awaiting_publishes);
    list_init(&s->awaiting_partial);
    return s;
}

static void run_links(struct amqp10_service *s)
{
    struct list due;
    list_init(&due);
    list_splice(&due, &s->due_links);
    for (struct list *item; (item = list_pop(&due));) {
        struct amqp10_link *l = list_entry(item, struct amqp10_link, due_link);
        if (l->is_consumer) {
            amqp10_consume_run(l);
        } else {
            amqp10_publish_run(l);
        }
    }
}

static void turn_begin(void *service)
{
    struct amqp10_service *s = service;
    struct list due;
    list_init(&due);
    list_splice(&due, &s->due_clients);
    for (struct list *item; (item = list_pop(&due));) {
        amqp10_run(list_entry(item, struct amqp10_client, due_link));
    }
    run_links(s);
}

static uint64_t turn_end(void *service)
{
    struct amqp10_service *s = service;
    const bool has_work = !list_is_empty(&s->due_links);
    run_links(s);
    amqp10_wake_waiting(s);
    s->message.len = s->converted.body.len = 0;
    buf_shrink(&s->converted.body, SCRATCH_KEPT_BYTES);
    buf_shrink(&s->message, SCRATCH_KEPT_BYTES);
    return has_work ? 0 : UINT64_MAX;  // The queues must see what the links have handed in.
}

static uint64_t next(const void *service)
{
    const struct amqp10_service *s = service;
    return list_is_empty(&s->due_clients) && list_is_empty(&s->due_links) ? UINT64_MAX : 0;
}

const struct protocol_type amqp10_protocol_type = {
    .name = "amqp10",
    .purpose = "AMQP 1.0",
    .metrics_label = "amqp10",
    .wire = &amqp10_protocol,
    .start = start,
    .turn_begin = turn_begin,
    .turn_end = turn_end,
    .next = next,
};
