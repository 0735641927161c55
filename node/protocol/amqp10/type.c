// SPDX-License-Identifier: Apache-2.0
// AMQP 1.0 in the registry of protocols. It is a guest on the ports of AMQP 0-9-1, and has its own only for
// WebSocket.
#include "node/base/mem.h"
#include "node/net/websocket.h"
#include "node/plugin/plugin.h"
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
    s->connections = setup->connections;
    list_init(&s->due_links);
    list_init(&s->watched);
    list_init(&s->ended_links);
    return s;
}

static void run_links(struct amqp10_service *s)
{
    struct list due;
    list_init(&due);
    list_splice(&due, &s->due_links);
    for (struct list *item; (item = list_pop(&due));) {
        struct amqp10_link *l = list_entry(item, struct amqp10_link, due_link);
        if (amqp10_is_direct(l)) {
            amqp10_direct_run(l);
        } else if (l->is_consumer) {
            amqp10_consume_run(l);
        } else {
            amqp10_publish_run(l);
        }
    }
}

static void turn_begin(void *service)
{
    struct amqp10_service *s = service;
    amqp10_unsettled_sweep(s);
    run_links(s);
}

static uint64_t turn_end(void *service)
{
    struct amqp10_service *s = service;
    amqp10_targets_check(s);
    const bool has_work = !list_is_empty(&s->due_links);
    run_links(s);
    s->message.len = s->converted.body.len = 0;
    buf_shrink(&s->converted.body, SCRATCH_KEPT_BYTES);
    buf_shrink(&s->message, SCRATCH_KEPT_BYTES);
    return has_work ? 0 : UINT64_MAX;  // The queues must see what the links have handed in.
}

static uint64_t next(const void *service)
{
    const struct amqp10_service *s = service;
    return list_is_empty(&s->ended_links) && list_is_empty(&s->due_links) ? amqp10_targets_next(s) : 0;
}

// The second name is that of a draft of the OASIS binding, which some clients still offer alone.
static const char *const subprotocols[] = {"amqp", "AMQPWSB10", NULL};
static const struct websocket_profile websocket = {
    .plugin = "rabbitmq_web_amqp", .subprotocols = subprotocols, .needs_subprotocol = true};

static const struct plugin plugins[] = {
    {.name = "rabbitmq_amqp1_0", .description = "No effect, because AMQP 1.0 is always on"},
    {.name = "rabbitmq_web_amqp", .description = "AMQP 1.0 over WebSocket"},
    {0},
};

extern const struct mgmt_subject mgmt_amqp10_ops;
static const struct mgmt_subject *const verbs[] = {&mgmt_amqp10_ops, NULL};

const struct protocol_type amqp10_protocol_type = {
    .name = "amqp10",
    .purpose = "AMQP 1.0",
    .metrics_label = "amqp10",
    .config = {.websocket = {.prefix = "web_amqp.",
                             .tls_prefix = "web_amqp.ssl.",
                             .title = "AMQP 1.0 over WebSocket",
                             .default_port = 15678}},
    .wire = &amqp10_protocol,
    .websocket = &websocket,
    .start = start,
    .turn_begin = turn_begin,
    .turn_end = turn_end,
    .next = next,
    .plugins = plugins,
    .verbs = verbs,
};
