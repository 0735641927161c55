// SPDX-License-Identifier: Apache-2.0
// The stream protocol in the registry of protocols: its keys, its counters and its start on a worker.
#include "node/config/key.h"
#include "node/plugin/plugin.h"
#include "node/protocol/registry.h"
#include "node/protocol/stream/server.h"
#include <stdio.h>

struct stream_settings {
    char *advertised_host;  // NULL: the host of the node name.
    char *advertised_tls_host;
    uint32_t advertised_port;  // 0: the port of the first listener.
    uint32_t advertised_tls_port;
    uint32_t frame_max, initial_frame_max;
    uint32_t heartbeat_s;
    uint32_t initial_credits;
    uint32_t credits_for_unblocking;
    uint32_t super_stream_partitions_max;
    uint32_t sub_entry_bytes_max;
};

#define CONFIG_OWNER struct stream_settings

static const struct config_key keys[] = {
    {"advertised_host", KEY_TEXT(advertised_host), NULL,
     "The host that clients are told to connect to. The default is the host of the node name.", KEY_PER_NODE},
    {"advertised_port", KEY_U32(advertised_port, 1, UINT16_MAX), NULL,
     "The port that clients are told to connect to. The default is the listener's.", KEY_PER_NODE},
    {"advertised_tls_host", KEY_TEXT(advertised_tls_host), NULL, "The advertised host for TLS clients.",
     KEY_PER_NODE},
    {"advertised_tls_port", KEY_U32(advertised_tls_port, 1, UINT16_MAX), NULL,
     "The advertised port for TLS clients.", KEY_PER_NODE},
    {"initial_frame_max", KEY_CAPPED(initial_frame_max, 4096, 128 << 10), "8192",
     "The largest frame before the connection is open, which must hold the token."},
    {"frame_max", KEY_U32(frame_max, 0, INT32_MAX), "1048576",
     "The largest frame to propose. 0 means no limit."},
    {"heartbeat", KEY_U32(heartbeat_s, 0, INT32_MAX), "60", "The heartbeat timeout in seconds to propose."},
    {"initial_credits", KEY_U32(initial_credits, 1, INT32_MAX), "50000",
     "The unconfirmed messages at which a connection is no longer read."},
    {"credits_required_for_unblocking", KEY_U32(credits_for_unblocking, 0, INT32_MAX), "12500",
     "The confirms after which it is read again."},
    {"max_super_stream_partitions", KEY_LIMIT(super_stream_partitions_max, 1), "1000",
     "The most partitions of a super stream."},
    {"max_uncompressed_sub_entry_batch_size", KEY_U32(sub_entry_bytes_max, 1, INT32_MAX), "64MiB",
     "The largest size of a compressed batch after unpacking."},
    KEY_END,
};

static const struct foreign_key foreign[] = {
    FOREIGN_IGNORED_UNLESS("tcp_listen_options", "none", "it takes no other value than none"),
    FOREIGN_IGNORED_UNLESS("ssl_cert_login", "false", "certificate logins use the EXTERNAL mechanism"),
    FOREIGN_REFUSED("data_dir", "all data is kept in warren.data_dir; mount or link its subdirectories"),
    FOREIGN_IGNORED("replication.**", "streams replicate over the cluster port"),
    FOREIGN_IGNORED(FOREIGN_TCP_OPTIONS, FOREIGN_ERLANG),
    FOREIGN_IGNORED("tcp_listen_options.linger.on|timeout", FOREIGN_ERLANG),
    FOREIGN_IGNORED("num_acceptors.tcp|ssl", FOREIGN_ERLANG),
    FOREIGN_IGNORED("read_ahead|read_ahead_limit", FOREIGN_ERLANG),
    {.name = NULL},
};

// clang-format off
#define ERROR_COUNTER(name, code) \
    {"rabbitmq_global_stream_error_" name "_total", "Times that a stream client was sent the code " name ".", \
     STREAM_CODE_##code}
// clang-format on

static const struct protocol_counter counters[] = {
    ERROR_COUNTER("stream_does_not_exist", NO_STREAM),
    ERROR_COUNTER("subscription_id_already_exists", SUBSCRIPTION_EXISTS),
    ERROR_COUNTER("subscription_id_does_not_exist", NO_SUBSCRIPTION),
    ERROR_COUNTER("stream_already_exists", STREAM_EXISTS),
    ERROR_COUNTER("stream_not_available", NOT_AVAILABLE),
    ERROR_COUNTER("sasl_mechanism_not_supported", SASL_MECHANISM),
    ERROR_COUNTER("authentication_failure", AUTHENTICATION_FAILURE),
    ERROR_COUNTER("sasl_error", SASL_ERROR),
    ERROR_COUNTER("sasl_challenge", SASL_CHALLENGE),
    ERROR_COUNTER("sasl_authentication_failure_loopback", LOOPBACK_ONLY),
    ERROR_COUNTER("vhost_access_failure", VHOST_ACCESS),
    ERROR_COUNTER("unknown_frame", UNKNOWN_FRAME),
    ERROR_COUNTER("frame_too_large", FRAME_TOO_LARGE),
    ERROR_COUNTER("internal_error", INTERNAL_ERROR),
    ERROR_COUNTER("access_refused", ACCESS_REFUSED),
    ERROR_COUNTER("precondition_failed", PRECONDITION_FAILED),
    ERROR_COUNTER("publisher_does_not_exist", NO_PUBLISHER),
};

static uint64_t count(const void *service, uint32_t id)
{
    return stream_server_code_count(service, (enum stream_code)id);
}

// `host` is NULL and `port` is 0 where they are not configured.
static struct stream_endpoint advertised(const char *node_name, const char *host, uint32_t port,
                                         uint16_t listening_port)
{
    struct stream_endpoint endpoint = {.port = port != 0 ? (uint16_t)port : listening_port};
    const char *at = strchr(node_name, '@');
    snprintf(endpoint.host, sizeof(endpoint.host), "%s", host ? host : at ? at + 1 : node_name);
    return endpoint;
}

static void *start(const struct protocol_setup *setup)
{
    const struct stream_settings *own = setup->own_settings;
    const struct session_service_config *shared = session_service_config(setup->sessions);
    const char *node_name = shared->cluster.node_name;
    const char *host = own->advertised_host ? own->advertised_host : setup->settings->resumed_host;
    const char *tls_host = own->advertised_tls_host ? own->advertised_tls_host : host;
    return stream_server_create(&(struct stream_server_config){
        .sessions = setup->sessions,
        .connections = setup->connections,
        .metrics = setup->metrics,
        .broker = shared->broker,
        .streams = stream_service_of(shared->queues),
        .metastore = setup->metastore,
        .host = setup->host,
        .clock = shared->clock,
        .worker = shared->cluster.worker,
        .node_id = shared->cluster.node_id,
        .incarnation = shared->cluster.incarnation,
        .node_name = node_name,
        .advertised = {advertised(node_name, host, own->advertised_port, setup->port),
                       advertised(node_name, tls_host, own->advertised_tls_port, setup->tls_port)},
        .frame_max = own->frame_max,
        .initial_frame_max = own->initial_frame_max,
        .heartbeat_s = own->heartbeat_s,
        .initial_credits = own->initial_credits,
        .credits_for_unblocking = own->credits_for_unblocking,
        .partitions_max = own->super_stream_partitions_max,
        .sub_batch_bytes_max = own->sub_entry_bytes_max,
        .disconnected_timeout_ms = setup->settings->consumer_disconnected_timeout_ms,
    });
}

static void turn_begin(void *service)
{
    stream_server_turn(service);
}

static uint64_t next(const void *service)
{
    return stream_server_next(service);
}

extern const struct mgmt_subject mgmt_super_stream_ops, mgmt_stream_client_ops;
static const struct mgmt_subject *const verbs[] = {&mgmt_super_stream_ops, &mgmt_stream_client_ops, NULL};

static const struct plugin plugins[] = {
    {"rabbitmq_stream", "The stream protocol", .is_on_by_default = true},
    {"rabbitmq_stream_management",
     "The routes of the HTTP API about stream clients",
     {"rabbitmq_management", "rabbitmq_stream"},
     .is_on_by_default = true,
     .api_path = "stream"},
    {0},
};

const struct protocol_type stream_protocol_type = {
    .name = "stream",
    .purpose = "the stream protocol",
    .aliases = "streams",
    .tls_aliases = "stream/tls stream+ssl stream+tls streams/ssl streams/tls",
    .metrics_label = "stream",
    .config = {.prefix = "stream.",
               .title = "Stream protocol",
               .default_port = "5552",
               .keys = keys,
               .foreign_keys = foreign,
               .bytes = sizeof(struct stream_settings)},
    .is_default_port_optional = true,
    .reaches_only_streams = true,
    .wire = &stream_protocol,
    .start = start,
    .turn_begin = turn_begin,
    .next = next,
    .plugins = plugins,
    .counters = counters,
    .counters_count = sizeof(counters) / sizeof(counters[0]),
    .count = count,
    .verbs = verbs,
};
