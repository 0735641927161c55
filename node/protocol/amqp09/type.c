// SPDX-License-Identifier: Apache-2.0
// AMQP 0-9-1 in the registry of protocols. Its keys have no prefix and are the node's own.
#include "node/protocol/amqp09/amqp09.h"
#include "node/protocol/amqp09/listener.h"
#include "node/protocol/registry.h"

static void *start(const struct protocol_setup *setup)
{
    const struct node_config *settings = setup->settings;
    const struct session_service_config *shared = session_service_config(setup->sessions);
    struct amqp09_config config = {
        .sessions = setup->sessions,
        .connections = setup->connections,
        .pass_on = client_socket_pass_on,
        .metrics = setup->metrics,
        .max_message_size = settings->max_message_size,
        .channel_max = (uint16_t)settings->channel_max,
        .has_consumers_max = settings->consumers_per_channel_max != CONFIG_UNLIMITED,
        .consumers_max = settings->consumers_per_channel_max,
        .default_prefetch = settings->default_prefetch,
        .is_default_prefetch_global = settings->is_default_prefetch_global,
        .transaction_messages_max = settings->transaction_messages_max,
        .frame_max = settings->frame_max,
        .initial_frame_max = settings->initial_frame_max,
        .heartbeat_s = (uint16_t)settings->heartbeat_s,
        .handshake_timeout_ms = settings->handshake_timeout_ms,
    };
    shared->random(&config.rng_seed, sizeof(config.rng_seed));
    return amqp09_create(&config);
}

static void turn_begin(void *service)
{
    amqp09_turn_begin(service);
}

static uint64_t turn_end(void *service)
{
    return amqp09_turn_end(service);
}

const struct protocol_type amqp09_protocol_type = {
    .name = "amqp",
    .purpose = "AMQP 0-9-1",
    .aliases = "amqp091 amqp0.9.1 amqp0-9-1 amqp0_9_1 amqp10 amqp1.0 amqp1_0",
    .tls_aliases = "amqps amqp/tls amqp+ssl amqp+tls",
    .metrics_label = "amqp091",
    .config = {.prefix = ""},
    .wire = &amqp09_protocol,
    .start = start,
    .turn_begin = turn_begin,
    .turn_end = turn_end,
};
